"""The signs of life for systemd, and the unit in the manual."""

import asyncio
import os
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from socket import AF_UNIX, SOCK_DGRAM, socket

import pytest

from pyetcd.system.watchdog import send_signs_of_life, watchdog_seconds
from tests.pyetcd.member_world import World, in_loop

UNIT = Path(__file__).parents[3] / "deploy" / "pyetcd.service"
LIMIT = {"WATCHDOG_USEC": "200000"}


@pytest.fixture
def manager(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[socket]:
    """The socket at which systemd would listen."""
    address = str(tmp_path / "notify")
    monkeypatch.setenv("NOTIFY_SOCKET", address)
    with socket(AF_UNIX, SOCK_DGRAM) as listening:
        listening.bind(address)
        listening.settimeout(40)
        yield listening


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
        told = [manager.recv(99) for _ in range(3)]
        process.send_signal(signal.SIGABRT)
        log = process.communicate()[1]
    assert told == [b"READY=1", b"WATCHDOG=1", b"WATCHDOG=1"]
    assert "Fatal Python error: Aborted" in log
    assert "disk_threads.py" in log


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.skipif(
    shutil.which("systemd-analyze") is None, reason="systemd-analyze is missing: install systemd"
)
def test_systemd_unit_is_valid_and_sandboxed(tmp_path: Path) -> None:
    unit = tmp_path / "pyetcd.service"
    # Another program, because the unit's own is not installed here.
    unit.write_text(UNIT.read_text().replace("/opt/pyetcd/bin/pyetcd", shutil.which("true") or ""))
    verified = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", unit], capture_output=True, text=True
    )
    assert [line for line in verified.stderr.splitlines() if unit.name in line] == []
    rated = subprocess.run(
        ["systemd-analyze", "security", "--offline=true", "--threshold=30", unit],
        capture_output=True,
        text=True,
    )
    assert rated.returncode == 0, rated.stdout + rated.stderr


@pytest.mark.slow
def test_member_that_waits_for_a_new_cluster_is_ready_and_alive(
    tmp_path: Path, manager: socket
) -> None:
    own, absent, client = (f"unix://{tmp_path}/{name}" for name in "abc")
    flags = [
        *("--name=a", f"--data-dir={tmp_path}/data", "--initial-cluster-state=auto"),
        *(f"--listen-peer-urls={own}", f"--initial-advertise-peer-urls={own}"),
        *(f"--listen-client-urls={client}", f"--advertise-client-urls={client}"),
        f"--initial-cluster=a={own},b={absent}",
    ]
    command = [sys.executable, "-m", "pyetcd", *flags]
    with subprocess.Popen(command, env={**os.environ, **LIMIT}) as process:
        try:
            told = [manager.recv(99) for _ in range(3)]
        finally:
            process.terminate()
    assert told == [b"READY=1", b"WATCHDOG=1", b"WATCHDOG=1"]
    assert process.returncode == 0
