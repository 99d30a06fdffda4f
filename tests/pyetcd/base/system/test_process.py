"""Tests of closed standard streams, of PID 1 in a container, and of systemd notifications."""

import asyncio
import logging
import os
import resource
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from socket import AF_UNIX, SOCK_DGRAM, socket
from typing import NoReturn

import pytest

from pyetcd.base.system.process import (
    connection_limit,
    descriptor_limit,
    memory_limit,
    notify_service_manager,
    raise_descriptor_limit,
)
from pyetcd.cli import run
from tests.support.platforms import needs_linux


@pytest.mark.parametrize("closed", ["<&-", "2>&-", "<&- >&- 2>&-"])
def test_closed_standard_streams_become_dev_null(tmp_path: Path, closed: str) -> None:
    """Otherwise a socket could get such a descriptor, and the log would go to it."""
    script = (
        "import os, sys; from pyetcd.base.system.process import open_standard_streams as f; f();"
        "sys.stdin.read(); print(1); print(2, file=sys.stderr);"
        "sys.exit(os.open(os.devnull, 0))"
    )
    command = f'"$0" -c "$1" {closed}'
    done = subprocess.run(
        ["sh", "-c", command, sys.executable, script], stdin=subprocess.DEVNULL, check=False
    )
    assert done.returncode == 3


@pytest.mark.parametrize("before", ["", "signal.signal(signal.SIGINT, signal.SIG_IGN);"])
def test_context_interrupted_by_sigterm_cleans_up(before: str) -> None:
    """`timeout` sends its signal twice, and shells let background processes ignore SIGINT."""
    script = f"""if True:
        import os, signal, time
        from pyetcd.base.system.process import interrupted_by_signals
        {before}
        with interrupted_by_signals():
            try:
                os.kill(os.getpid(), signal.SIGTERM)
                time.sleep(60)
            finally:
                os.kill(os.getpid(), signal.SIGTERM)
                print("clean", flush=True)
    """
    done = subprocess.run([sys.executable, "-c", script], stdout=subprocess.PIPE, check=False)
    assert (done.returncode, done.stdout) == (-signal.SIGTERM, b"clean\n")


@pytest.mark.parametrize("address", ["{}/notify", "@{}"])
@needs_linux("systemd")
def test_systemd_is_notified_of_start_and_stop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, address: str
) -> None:
    address = address.format(tmp_path)
    monkeypatch.setenv("NOTIFY_SOCKET", address)
    told: list[str] = []

    class Service:
        async def stop(self) -> None:
            told.append(manager.recv(99).decode())

    async def start(on_end: Callable[[], None]) -> Service:
        with pytest.raises(BlockingIOError):
            manager.recv(99)
        asyncio.get_running_loop().call_soon(on_end)
        return Service()

    with socket(AF_UNIX, SOCK_DGRAM) as manager:
        manager.bind(address.replace("@", "\0"))
        manager.setblocking(False)
        assert asyncio.run(run(start)) == 0
        told.append(manager.recv(99).decode())
    assert told == ["READY=1", "STOPPING=1"]


def test_missing_service_manager_causes_a_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A process can inherit the variable of a unit that has ended."""
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "gone"))
    notify_service_manager("READY=1")
    assert [record.levelno for record in caplog.records] == [logging.WARNING]


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has /proc")
def test_process_has_the_name_of_its_command(tmp_path: Path) -> None:
    """`pgrep -f ^etcd`, `pidof etcd` and `start-stop-daemon --name etcd` look for it."""
    command = tmp_path / "etcd"
    command.write_text(
        "from pyetcd.base.system.process import name_process\n"
        "name_process()\n"
        "print(open('/proc/self/comm').read() + open('/proc/self/cmdline').read())\n"
    )
    for path, first in (("/bin", str(command)), (f"/bin:{tmp_path}", "etcd")):
        argv = [sys.executable, command, "--name", "a"]
        environment = os.environ | {"PATH": path}
        shown = subprocess.check_output(argv, env=environment, text=True).strip("\0\n")
        assert shown == f"etcd\n{first}\0--name\0a"


@pytest.mark.parametrize("kept", [256, 20_000])
def test_descriptor_limit_is_raised_even_if_the_hard_limit_is_infinite(
    kept: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """macOS says that there is no maximum, and refuses to set no limit."""
    limits = kept, resource.RLIM_INFINITY

    def set_limit(_: int, wanted: tuple[int, int]) -> None:
        nonlocal limits
        if wanted[0] == resource.RLIM_INFINITY:
            raise ValueError("current limit exceeds maximum limit")
        limits = wanted

    monkeypatch.setattr(resource, "getrlimit", lambda _: limits)
    monkeypatch.setattr(resource, "setrlimit", set_limit)
    raise_descriptor_limit()
    assert descriptor_limit() == max(kept, 10_240)


def test_denied_getrlimit_falls_back_to_the_default_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(_: int) -> NoReturn:
        raise PermissionError(1, "Operation not permitted")

    monkeypatch.setattr(resource, "getrlimit", refuse)
    raise_descriptor_limit()
    assert (descriptor_limit(), memory_limit()) == (1024, 2**64 - 1)


@pytest.mark.parametrize(("descriptors", "connections"), [(128, 64), (1024, 874)])
def test_clients_leave_descriptors_for_the_members_own_files(descriptors, connections) -> None:
    assert connection_limit(descriptors) == connections
