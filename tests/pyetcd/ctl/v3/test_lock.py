"""`lock --kill-on-loss`, and the commands that must survive a member that hangs."""

import select
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from pyetcd.ctl.main import run
from pyetcd.testing import Server
from scripts.harness.processes import wait_for

pytestmark = pytest.mark.slow

WAIT_SECONDS = 30
# Runs pyetcdctl with quick probes, and with its endpoints in the given order
PROGRAM = """
import random, sys
from pyetcd.client.grpc import channel
from pyetcd.ctl.main import run
channel.CHECK_SECONDS, random.shuffle = 0.5, lambda urls: None
sys.exit(run(sys.argv[1:]))
"""


@contextmanager
def ctl(endpoints: str, *words: str) -> Iterator[subprocess.Popen[bytes]]:
    command = [sys.executable, "-c", PROGRAM, "--endpoints", endpoints, *words]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdout=pipe, stderr=pipe, bufsize=0, process_group=0) as process:
        try:
            yield process
        finally:
            process.kill()


def next_line(process: subprocess.Popen[bytes]) -> str:
    assert select.select([process.stdout], [], [], WAIT_SECONDS)[0], "no output"
    return process.stdout.readline().decode().strip()


@contextmanager
def job(endpoints: str, script: str, *flags: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run a script that prints "ready" under a lock.

    Its children inherit stdout, so `communicate` returns only once all of them have exited.
    """
    with ctl(endpoints, "lock", "--kill-on-loss", *flags, "job", "--", "sh", "-c", script) as lock:
        assert next_line(lock) == "ready"
        yield lock


@pytest.mark.parametrize(
    ("script", "output"),
    [
        (
            "(trap 'echo stopping; exit' TERM; echo ready; sleep 100 & wait); echo next",
            b"stopping\n",
        ),
        ("trap '' TERM; echo ready; sleep 100; echo next", b""),
        (
            "timeout 99 sh -c 'trap \"echo stopping; exit\" TERM; echo ready; sleep 99 & wait'; :",
            b"stopping\n",
        ),
    ],
    ids=["graceful", "ignores SIGTERM", "own process group"],
)
def test_program_and_its_children_are_terminated_on_loss(etcd: Server, script, output):
    with job(etcd.url, script) as lock:
        etcd.client.delete_prefix("job/")
        stdout, stderr = lock.communicate(timeout=WAIT_SECONDS)
    # `timeout` passes the signal on, so a handler can run twice.
    assert (lock.returncode, {*stdout.splitlines()}) == (1, {*output.splitlines()})
    assert b"terminating the program" in stderr
    assert b"job was lost" in stderr


def test_program_is_terminated_when_no_member_renews_its_lease(etcd: Server):
    link = etcd.link()
    with job(link.url, "echo ready; sleep 100", "--ttl=3") as lock:
        link.cut()
        lock.communicate(timeout=WAIT_SECONDS)
    assert lock.returncode == 1


def test_program_is_terminated_when_the_command_is_killed(etcd: Server):
    with job(etcd.url, "sleep 1; echo ready; sleep 100; echo next") as lock:
        lock.kill()
        assert lock.communicate(timeout=WAIT_SECONDS) == (b"", b"")


def test_signal_is_forwarded_and_the_lock_is_held_until_the_program_exits(etcd: Server, tmp_path):
    finish = f"echo stopping; until test -e {tmp_path}/end; do sleep 0.02; done; exit 7"
    with job(etcd.url, f"trap '{finish}' TERM; sleep 1; echo ready; sleep 100 & wait") as lock:
        lock.send_signal(signal.SIGTERM)
        assert next_line(lock) == "stopping"
        assert etcd.client.leader("job") is not None
        (tmp_path / "end").touch()
        assert lock.wait(WAIT_SECONDS) == 7
    assert etcd.client.leader("job") is None


def test_ctrl_z_does_not_stop_the_supervision(etcd: Server):
    with job(etcd.url, "sleep 1; echo ready; sleep 100") as lock:
        lock.send_signal(signal.SIGTSTP)
        etcd.client.delete_prefix("job/")
        assert lock.wait(WAIT_SECONDS) == 1


def test_program_that_keeps_its_lock_is_left_alone(etcd: Server):
    with job(etcd.url, "echo ready; (sleep 1; echo background) &") as lock:
        assert lock.communicate(timeout=WAIT_SECONDS) == (b"background\n", b"")
    assert lock.returncode == 0


def test_outage_that_the_lock_survives_is_not_reported(etcd: Server, tmp_path):
    link = etcd.link()
    with job(link.url, f"echo ready; until test -e {tmp_path}/end; do sleep 0.02; done") as lock:
        link.crash()
        time.sleep(1)
        link.heal()
        (tmp_path / "end").touch()
        assert lock.communicate(timeout=WAIT_SECONDS) == (b"", b"")
    assert lock.returncode == 0


def test_kill_on_loss_needs_a_program_that_exists(etcd: Server, capsys):
    command = ["--endpoints", etcd.url, "lock", "--kill-on-loss", "job"]
    assert run(command) == 128
    assert "requires a program" in capsys.readouterr().err
    assert run([*command, "--", "nosuch"]) == 1
    assert "not found in $PATH" in capsys.readouterr().err
    assert etcd.client.leader("job") is None


def test_watch_fails_over_from_a_hung_member(etcd: Server):
    link = etcd.link()
    with ctl(f"{link.url},{etcd.url}", "watch", "k", f"--rev={etcd.client.put('k', '1')}") as watch:
        assert [next_line(watch) for _ in range(3)] == ["PUT", "k", "1"]
        link.cut()
        etcd.client.put("k", "2")
        assert [next_line(watch) for _ in range(3)] == ["PUT", "k", "2"]


def test_observer_of_an_election_reports_a_hung_member(etcd: Server):
    link = etcd.link()
    with ctl(link.url, "elect", "--listen", "e") as observer:
        etcd.client.put("e/1", "")
        assert next_line(observer) == "e/1"
        link.cut()
        assert b"observer lost" in observer.communicate(timeout=WAIT_SECONDS)[1]


def test_keep_alive_resumes_a_lease_that_has_outlived_its_pause(etcd: Server):
    lease = etcd.client.lease_grant(3)
    with ctl(etcd.url, "lease", "keep-alive", f"{lease:x}") as keeping:
        first = next_line(keeping)
        keeping.send_signal(signal.SIGSTOP)
        with etcd.client.lock("l", lease=lease):  # This keeps the lease alive meanwhile.
            time.sleep(3.1)
        keeping.send_signal(signal.SIGCONT)
        assert [next_line(keeping) for _ in range(3)] == [first] * 3


def test_keep_alive_fails_over_from_a_hung_member_and_reports_the_loss_of_the_lease(etcd: Server):
    link = etcd.link()
    with etcd.client.lease(4) as kept:
        words = "lease", "keep-alive", f"{kept.id:x}"
        with (
            ctl(f"{link.url},{etcd.url}", *words) as both,
            ctl(link.url, "--command-timeout=2s", *words) as only,
        ):
            assert next_line(both) == next_line(only)
            link.cut()
            wait_for(lambda: only.poll() == 1, WAIT_SECONDS, "the expiry")
            assert both.poll() is None
    with ctl(etcd.url, *words) as late:
        assert (next_line(late), late.wait()) == (f"lease {kept.id:016x} expired or revoked.", 0)
