"""The signs of life and the status that systemd receives."""

import asyncio
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import islice
from pathlib import Path
from socket import AF_UNIX, SOCK_DGRAM, socket

import pytest

from pyetcd.base.system.service_status import report_status
from pyetcd.base.system.watchdog import send_signs_of_life, watchdog_seconds
from tests.pyetcd.member_world import World, in_loop
from tests.support.virtual_time import virtual

LIMIT = {"WATCHDOG_USEC": "200000"}


@pytest.fixture
def manager(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[socket]:
    """The socket at which systemd would listen."""
    if sys.platform != "linux":
        pytest.skip("needs Linux for systemd")
    address = str(tmp_path / "notify")
    monkeypatch.setenv("NOTIFY_SOCKET", address)
    with socket(AF_UNIX, SOCK_DGRAM) as listening:
        listening.bind(address)
        listening.settimeout(40)
        yield listening


def notices(manager: socket) -> Iterator[str]:
    while True:
        yield manager.recv(4096).decode()


def except_statuses(manager: socket, count: int) -> list[str]:
    return [*islice((text for text in notices(manager) if not text.startswith("STATUS=")), count)]


@virtual
async def test_each_new_status_is_sent_as_one_line_and_cleared_at_the_end(manager: socket) -> None:
    statuses = iter(["", "no quorum", "no quorum", "a\nREADY=1\udc80", "", "\U00020000" * 5000])
    reporting = asyncio.create_task(report_status(lambda: next(statuses)))
    await asyncio.sleep(6.5)
    reporting.cancel()
    await asyncio.wait([reporting])
    expected = ["no quorum", "a READY=1 ", "", "\U00020000" * 1000, ""]
    assert [*islice(notices(manager), 5)] == [f"STATUS={status}" for status in expected]


def test_only_the_process_that_systemd_watches_sends_watchdog_pings() -> None:
    assert watchdog_seconds(LIMIT) == 0.2
    assert watchdog_seconds({**LIMIT, "WATCHDOG_PID": str(os.getpid())}) == 0.2
    assert watchdog_seconds({**LIMIT, "WATCHDOG_PID": "1"}) == 0
    assert watchdog_seconds({}) == 0


@pytest.mark.slow
@in_loop
async def test_member_with_hung_disk_sends_no_watchdog_ping(
    tmp_path: Path, manager: socket
) -> None:
    member = await World(tmp_path).start()
    watched = asyncio.create_task(send_signs_of_life(LIMIT, member.wait_for_disk))
    assert await asyncio.to_thread(manager.recv, 99) == b"WATCHDOG=1"
    hanging = threading.Event()
    member._node._storage._wal_thread.submit(lambda: bool(hanging.wait()), int)
    # Discard the signs of life that were sent before the disk hung.
    manager.setblocking(False)
    with suppress(BlockingIOError):
        while manager.recv(99):
            pass
    manager.settimeout(0.5)
    with suppress(TimeoutError):
        for _ in range(3):  # One can be on its way.
            await asyncio.to_thread(manager.recv, 99)
        raise AssertionError("the member has sent signs of life")
    hanging.set()
    manager.settimeout(40)
    assert await asyncio.to_thread(manager.recv, 99) == b"WATCHDOG=1"
    watched.cancel()
    await member.stop()


@pytest.mark.slow
def test_hung_member_dumps_its_threads_when_it_is_killed(tmp_path: Path, manager: socket) -> None:
    flags = ["-data-dir", str(tmp_path / "data")]
    for kind in ("listen-client", "advertise-client", "listen-peer"):
        flags += [f"-{kind}-urls", f"unix://{tmp_path}/{kind.removeprefix('advertise-')[-6:]}"]
    environment = {**os.environ, **LIMIT}
    command = [sys.executable, "-m", "pyetcd", *flags]
    with subprocess.Popen(command, env=environment, stderr=subprocess.PIPE, text=True) as process:
        told = except_statuses(manager, 3)
        process.send_signal(signal.SIGABRT)
        log = process.communicate()[1]
    assert told == ["READY=1", "WATCHDOG=1", "WATCHDOG=1"]
    assert "Fatal Python error: Aborted" in log
    assert "raft/threads.py" in log


@contextmanager
def member_without_its_peer(directory: Path, state: str) -> Iterator[None]:
    own, absent, client = (f"unix://{directory}/{name}" for name in "abc")
    flags = [
        *("--name=a", f"--data-dir={directory}/data", f"--initial-cluster-state={state}"),
        *(f"--listen-peer-urls={own}", f"--initial-advertise-peer-urls={own}"),
        *(f"--listen-client-urls={client}", f"--advertise-client-urls={client}"),
        f"--initial-cluster=a={own},b={absent}",
    ]
    command = [sys.executable, "-m", "pyetcd", *flags]
    with subprocess.Popen(command, env=os.environ | LIMIT) as process:
        try:
            yield
        finally:
            process.terminate()
    assert process.returncode == 0


@pytest.mark.slow
def test_member_that_waits_for_a_new_cluster_says_why_and_is_ready_and_alive(
    tmp_path: Path, manager: socket
) -> None:
    with member_without_its_peer(tmp_path, "auto"):
        before = [*iter(notices(manager).__next__, "READY=1")]
        assert except_statuses(manager, 2) == ["WATCHDOG=1", "WATCHDOG=1"]
    assert before[-1].startswith("STATUS=a has no data and is waiting: ")


@pytest.mark.slow
def test_member_without_a_quorum_says_which_peers_it_needs(tmp_path: Path, manager: socket) -> None:
    with member_without_its_peer(tmp_path, "new"):
        status = next(text for text in notices(manager) if "waiting for a quorum" in text)
    assert status.startswith("STATUS=")
    assert f"(b at unix://{tmp_path}/b)" in status
