"""The flags of `lock`, and the commands that must survive a member that hangs."""

import os
import re
import select
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from pyetcd.ctl.main import run
from pyetcd.ctl.v3.watchdog import Job
from pyetcd.testing import Server
from scripts.harness.processes import wait_for

pytestmark = pytest.mark.slow

WAIT_SECONDS = 30
# Runs pyetcdctl with quick probes, and with its endpoints in the given order
PROGRAM = """
import random, sys
from pyetcd.client.v3 import watch_stream
from pyetcd.ctl.main import run
watch_stream.CHECK_SECONDS, random.shuffle = 0.5, lambda urls: None
sys.exit(run(sys.argv[1:]))
"""


@contextmanager
def ctl(endpoints: str, *words: str, setup: str = "") -> Iterator[subprocess.Popen[bytes]]:
    command = [sys.executable, "-c", setup + PROGRAM, "--endpoints", endpoints, *words]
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
def job(
    endpoints: str, script: str, *flags: str, setup: str = ""
) -> Iterator[subprocess.Popen[bytes]]:
    """Run a script that prints "ready" under a lock.

    Its children inherit stdout, so `communicate` returns only once all of them have exited.
    """
    words = "lock", *flags, "job", "--", "sh", "-c", script
    with ctl(endpoints, *words, setup=setup) as lock:
        assert next_line(lock) == "ready"
        yield lock


@pytest.mark.parametrize(
    ("script", "output"),
    [
        (
            "(trap 'echo stopping; exit' TERM; echo ready; sleep 100 & wait); echo next",
            b"stopping\n",
        ),
        (
            "timeout 99 sh -c 'trap \"echo stopping; exit\" TERM; echo ready; sleep 99 & wait'; :",
            b"stopping\n",
        ),
        (
            # One child is only a descendant, and the other only has the lock's variable.
            "setsid -f sh -c 'trap \"echo stopping; exit\" TERM; echo; sleep 99 & wait' | "
            "env -i setsid sh -c 'trap \"\" TERM; read line; echo ready; cat; sleep 99'",
            b"stopping\n",
        ),
    ],
    ids=["graceful", "own process group", "own session, and ignores SIGTERM"],
)
def test_program_and_its_children_are_terminated_on_loss(etcd: Server, script, output):
    with job(etcd.url, script) as lock:
        etcd.client.delete_prefix("job/")
        stdout, stderr = lock.communicate(timeout=WAIT_SECONDS)
    # `timeout` passes the signal on, so a handler can run twice.
    assert (lock.returncode, {*stdout.splitlines()}) == (1, {*output.splitlines()})
    assert b"terminating the program" in stderr
    assert b"job was lost" in stderr


def test_no_script_starts_its_next_command_while_a_job_is_killed(monkeypatch, tmp_path):
    kill = os.kill

    def kill_and_stall(target, number):
        kill(target, number)
        time.sleep(0.05)

    monkeypatch.setattr(os, "kill", kill_and_stall)
    script = "echo ready; exec sleep 99"
    for wrapper in "setsid", "setsid", "timeout 99", "timeout 99", "timeout 99":
        script = f"{wrapper} sh -c {shlex.quote(script)}; echo next"
    command = ["sh", "-c", script]
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as program:
        assert next_line(program) == "ready"
        Job(f"ETCD_LOCK_KEY={tmp_path}", program.pid).kill()
        assert program.communicate(timeout=WAIT_SECONDS)[0] == b""


@pytest.mark.parametrize("fault", ["partition", "suspension"])
def test_program_is_gone_before_the_next_holder_starts(etcd: Server, tmp_path, fault: str):
    link, beats = etcd.link(), tmp_path / "beats"
    script = f"trap 'echo stopping' TERM; echo ready; while :; do echo >>{beats}; sleep 0.05; done"
    # A busy machine can delay the watchdog by more than its margin. test_supervision.py and
    # test_watchdog.py check the exact times on a simulated clock.
    setup = "from pyetcd.ctl.v3 import supervision; supervision._MARGIN_SECONDS *= 10"
    with job(link.url, script, "--ttl=4", setup=setup) as lock:
        if fault == "partition":
            link.cut()
        else:
            lock.send_signal(signal.SIGSTOP)
        with etcd.client.lock("job", wait_seconds=WAIT_SECONDS):
            size = beats.stat().st_size
            time.sleep(0.3)
            assert beats.stat().st_size == size
        lock.send_signal(signal.SIGCONT)
        stdout, stderr = lock.communicate(timeout=WAIT_SECONDS)
    assert (lock.returncode, stdout) == (1, b"stopping\n")
    assert b"job was lost" in stderr


def test_program_is_terminated_when_the_command_is_killed(etcd: Server):
    with job(etcd.url, "setsid -f sleep 100; echo ready; sleep 100; echo next") as lock:
        os.killpg(lock.pid, signal.SIGKILL)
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
    with job(etcd.url, "echo ready; sleep 4; (sleep 1; echo background) &", "--ttl=4") as lock:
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


def test_cron_recipe_of_the_manual_runs_the_job_once_per_day(etcd: Server, tmp_path):
    def start_machines(number: int) -> list[int]:
        command = ["sh", "-c", f'pyetcdctl() {{ "$PYTHON" -m pyetcd.ctl "$@"; }}; {recipe}']
        machines = [subprocess.Popen(command, cwd=tmp_path, env=environment) for _ in range(number)]
        return [machine.wait(WAIT_SECONDS) for machine in machines]

    def install(name: str, script: str) -> None:
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)

    root = Path(__file__).parents[4]
    (recipe,) = re.findall(r"0 3 \* \* \* (.*)", (root / "docs/use/locks.md").read_text())
    assert "%" not in recipe, "cron takes % for the end of the line"
    environment = os.environ | {"PYTHON": sys.executable, "ETCDCTL_ENDPOINTS": etcd.url}
    environment["PATH"] = f"{tmp_path}:{environment['PATH']}"
    install("report.sh", "date >>runs")
    install("date", "echo monday")
    assert start_machines(2) + start_machines(1) == [0, 0, 0]
    install("date", "echo tuesday")
    assert start_machines(1) == [0]
    assert (tmp_path / "runs").read_text().split() == ["monday", "tuesday"]


def test_period_counts_as_done_only_after_a_success(etcd: Server, capfd):
    command = ["--endpoints", etcd.url, "lock", "--once-for=monday", "job", "--", "sh", "-c"]
    assert [run([*command, f"echo {code}; exit {code}"]) for code in (7, 0, 8)] == [7, 0, 0]
    assert capfd.readouterr().out == "7\n0\n"


@pytest.mark.parametrize("words", [["--once-for=", "job", "true"], ["--once-for=monday", "job"]])
def test_once_for_needs_a_period_and_a_program(etcd: Server, capsys, words: list[str]):
    assert run(["--endpoints", etcd.url, "lock", *words]) == 128
    assert "Error: --once-for" in capsys.readouterr().err


def test_watch_fails_over_from_a_hung_member(etcd: Server):
    link = etcd.link()
    with ctl(f"{link.url},{etcd.url}", "watch", "k", f"--rev={etcd.client.put('k', '1')}") as watch:
        assert [next_line(watch) for _ in range(3)] == ["PUT", "k", "1"]
        link.cut()
        etcd.client.put("k", "2")
        assert [next_line(watch) for _ in range(3)] == ["PUT", "k", "2"]


def test_observer_of_an_election_outlasts_an_outage_and_a_compaction(etcd: Server):
    link = etcd.link()
    with ctl(link.url, "elect", "--listen", "e") as observer:
        etcd.client.put("e/1", "a")
        assert [next_line(observer), next_line(observer)] == ["e/1", "a"]
        link.crash()
        etcd.client.delete("e/1")
        etcd.client.put("e/2", "b")
        etcd.client.compact(etcd.client.put("other", ""))
        link.heal()
        assert next_line(observer) == "e/2"


def test_program_can_prompt_in_a_terminal_and_gets_ctrl_c(etcd: Server):
    def expect(text: bytes) -> None:
        seen = b""
        while text not in seen:
            assert select.select([terminal], [], [], WAIT_SECONDS)[0], seen
            seen += os.read(terminal, 1000)

    script = "trap 'exit 7' INT; read word </dev/tty; echo got $word; while :; do sleep 0.1; done"
    command = [
        sys.executable,
        "-c",
        f"import os; os.login_tty(0){PROGRAM}",
        "--endpoints",
        etcd.url,
    ]
    terminal, device = os.openpty()
    with subprocess.Popen(
        [*command, "lock", "job", "--", "sh", "-c", script], stdin=device
    ) as lock:
        try:
            os.write(terminal, b"secret\n")
            expect(b"got secret")
            os.write(terminal, b"\x03")
            assert lock.wait(WAIT_SECONDS) == 7
        finally:
            lock.kill()
            os.close(terminal)
            os.close(device)
    assert etcd.client.leader("job") is None


@pytest.mark.parametrize("has_proc", [True, False])
def test_program_without_its_own_session_is_killed_with_its_children(monkeypatch, has_proc):
    command = ["sh", "-c", "sh -c 'echo ready; exec sleep 99'; echo next"]
    with (
        subprocess.Popen(command, stdout=subprocess.PIPE) as program,
        monkeypatch.context() as patch,
    ):
        assert next_line(program) == "ready"
        patch.setattr(os.path, "exists", lambda _: has_proc)
        Job("ETCD_LOCK_KEY=unused", program.pid).kill()
        assert program.communicate(timeout=WAIT_SECONDS)[0] == b""


@pytest.mark.parametrize("words", ["lock --no-kill-on-loss job", "watch k --rev=1"])
def test_program_gets_sigterm_and_inherited_files_but_no_locale(etcd: Server, words: str):
    etcd.client.put("k", "")
    script = (
        "trap 'echo stopping >&3; exit' TERM; sleep 0.5; echo \"locale:$LC_CTYPE\" >&3;"
        " for i in $(seq 300); do sleep 0.1; done"
    )
    command = ["sh", "-c", 'exec "$@" 3>&1 >/dev/null', "sh", sys.executable, "-c", PROGRAM]
    command += ["--endpoints", etcd.url, *words.split(), "--", "sh", "-c", script]
    environment = {name: os.environ[name] for name in os.environ if not re.match("LC_|LANG", name)}
    with subprocess.Popen(command, stdout=subprocess.PIPE, bufsize=0, env=environment) as process:
        try:
            assert next_line(process) == "locale:"
        finally:
            process.terminate()
        assert next_line(process) == "stopping"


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
            ctl(link.url, "--command-timeout=5m", *words) as only,
        ):
            assert next_line(both) == next_line(only)
            link.cut()
            wait_for(lambda: only.poll() == 1, WAIT_SECONDS, "the expiry")
            assert both.poll() is None
    with ctl(etcd.url, *words) as late:
        assert (next_line(late), late.wait()) == (f"lease {kept.id:016x} expired or revoked.", 0)
