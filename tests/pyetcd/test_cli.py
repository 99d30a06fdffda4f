"""Tests of the `pyetcd` command: errors of a start, exit statuses, signals and shutdown."""

import asyncio
import errno
import gc
import logging
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NoReturn
from unittest.mock import create_autospec

import pytest
import uvloop

from pyetcd.base.system import garbage
from pyetcd.cli import _on_loop_exception, _run_loop, die, run
from pyetcd.http import ListenError
from pyetcd.member.bootstrap import BootstrapError
from pyetcd.member.repairing_member import RepairingMember
from pyetcd.version import ETCD_VERSION
from raft import (
    CorruptRecord,
    DirectoryInUse,
    DirectoryOutdated,
    EtcdLog,
    RaftError,
    UnsuitableFileSystem,
)
from raft.errors import LogLost
from scripts.harness.processes import OTHER_SERVER, Member

# A process that takes longer is stuck.
PROCESS_SECONDS = 30
ANY_PORTS = [
    *("-listen-client-urls", "http://127.0.0.1:0", "-advertise-client-urls", "http://127.0.0.1:1"),
    *("-listen-peer-urls", "http://127.0.0.1:0"),
]


@pytest.fixture(autouse=True)
def unfrozen_objects() -> Iterator[None]:
    """Return the objects that `run` has frozen to the garbage collector."""
    yield
    gc.unfreeze()


class Service:
    """A service that does nothing, and records its start and stop."""

    def __init__(self) -> None:
        self.started = False
        self.stopped = False
        self.on_end: Callable[[], None] = lambda: None
        # Called once after the start.
        self.then: Callable[[], None] = lambda: None

    async def start(self, on_end: Callable[[], None]) -> Service:
        self.started = True
        self.on_end = on_end
        asyncio.get_running_loop().call_soon(self.then)
        return self

    async def stop(self) -> None:
        self.stopped = True


def send(signum: signal.Signals) -> Callable[[], None]:
    """Return a function that sends a signal to this process."""
    return lambda: os.kill(os.getpid(), signum)


# ------------------------------------------------------------------------------------ in process


@pytest.mark.parametrize("signum", [signal.SIGTERM, signal.SIGINT])
def test_signal_stops_the_service_and_exits_with_status_0(
    signum: signal.Signals, caplog: pytest.LogCaptureFixture
):
    """A second signal would end the process at once."""
    caplog.set_level(logging.INFO)
    service = Service()
    service.then = send(signum)
    assert asyncio.run(run(service.start)) == 0
    assert service.stopped
    assert f"received {signal.strsignal(signum)} signal, shutting down..." in caplog.text
    assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
    assert signal.getsignal(signal.SIGINT) is signal.SIG_DFL


def test_service_that_exits_on_its_own_is_stopped():
    service = Service()
    service.then = lambda: service.on_end()
    assert asyncio.run(run(service.start)) == 0
    assert service.stopped


def test_signal_during_a_start_cancels_it():
    """A start can wait for other members forever."""
    cancelled: list[bool] = []

    async def start(on_end: Callable[[], None]) -> Service:
        asyncio.get_running_loop().call_soon(send(signal.SIGTERM))
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            cancelled.append(True)
            raise
        raise AssertionError("nothing wakes it")

    assert asyncio.run(run(start)) == 0
    assert cancelled == [True]


def cannot_listen(text: str, code: int) -> ListenError:
    error = ListenError(f"listen tcp a:1: bind: {text}")
    error.__cause__ = OSError(code, text)
    return error


@pytest.mark.parametrize(
    ("error", "line"),
    [
        (BootstrapError("member exists"), "member exists"),
        (
            cannot_listen("address in use", errno.EADDRINUSE),  # the text of musl
            "listen tcp a:1: bind: address in use; stop the process that uses it (see ss -ltnp), or"
            " use another port",
        ),
        (
            cannot_listen("cannot assign requested address", errno.EADDRNOTAVAIL),
            "listen tcp a:1: bind: cannot assign requested address; listen on an address of this"
            " machine (see ip address)",
        ),
        (
            DirectoryInUse("a.etcd is in use by another process"),
            "a.etcd is in use by another process; stop that process, or use another --data-dir",
        ),
        (
            EtcdLog("a.etcd holds the log of etcd"),
            "a.etcd holds the log of etcd;"
            " to convert a single member in place, set --take-over-data-dir"
            " (ETCD_TAKE_OVER_DATA_DIR=true, or take-over-data-dir: true in a --config-file); to"
            " copy its keys to another --data-dir, see pyetcdctl snapshot restore --help",
        ),
        (DirectoryOutdated("old"), "old; --initial-cluster-state=auto does that automatically"),
        (RaftError("the log ends too early"), "the log ends too early"),
        (
            CorruptRecord("a.wal", 7, "a wrong checksum"),
            "a.wal: a wrong checksum at offset 7; run pyetcdctl doctor DATA-DIR for advice",
        ),
        (
            NotADirectoryError(errno.ENOTDIR, "Not a directory", "/data"),
            "cannot use /data: not a directory; check the path and its permissions",
        ),
        (
            UnsuitableFileSystem(errno.EPERM, "no locks, so use another one", "/data"),
            "cannot use /data: no locks, so use another one",
        ),
        (
            OSError(errno.ENOSPC, "No space left on device", "/data"),
            "cannot use /data: no space left on device; free some space",
        ),
    ],
)
def test_startup_error_is_one_line_with_advice(
    error: Exception, line: str, caplog: pytest.LogCaptureFixture
):

    async def start(on_end: Callable[[], None]) -> Service:
        raise error

    if sys.platform == "darwin":
        line = line.replace("ss -ltnp", "lsof -nP -iTCP -sTCP:LISTEN")
        line = line.replace("ip address", "ifconfig")
    assert asyncio.run(run(start)) == 1
    (record,) = caplog.records
    assert (record.levelno, record.getMessage(), record.exc_info) == (
        logging.CRITICAL,
        line,
        None,
    )


def test_permission_error_names_both_users_and_the_remedy(tmp_path, monkeypatch, caplog):

    async def start(on_end: Callable[[], None]) -> Service:
        raise PermissionError(errno.EACCES, "Permission denied", tmp_path / "member")

    owner = tmp_path.stat().st_uid
    monkeypatch.setattr("os.geteuid", lambda: owner + 1)
    assert asyncio.run(run(start)) == 1
    assert f"runs as UID {owner + 1}, but {tmp_path} belongs to UID {owner};" in caplog.text
    assert f"chown -R {owner + 1}" in caplog.text
    assert f'user: "{owner}"' in caplog.text


def test_bug_during_startup_has_a_traceback():

    async def start(on_end: Callable[[], None]) -> Service:
        raise KeyError("a bug")

    with pytest.raises(KeyError, match="a bug"):
        asyncio.run(run(start))


@pytest.mark.slow
@pytest.mark.every_build
def test_garbage_collector_skips_objects_loaded_at_startup():
    frozen: list[int] = []

    async def start(on_end: Callable[[], None]) -> Service:
        service = Service()
        asyncio.get_running_loop().call_later(
            0, lambda: (frozen.append(gc.get_freeze_count()), on_end())
        )
        return service

    gc.unfreeze()
    asyncio.run(run(start))
    assert frozen[0] > 1_000


def test_running_member_collects_garbage_as_its_log_grows(monkeypatch):
    member = create_autospec(RepairingMember, instance=True)
    member.budgeted_bytes.return_value = 0
    sources = []

    async def start(on_end):
        asyncio.get_running_loop().call_later(0, on_end)
        return member

    async def collect(applied_index):
        sources.append(applied_index)

    monkeypatch.setattr(garbage, "collect_while_writing", collect)
    asyncio.run(run(start))
    assert sources == [member.applied_index]


def test_broken_connection_in_a_callback_causes_a_warning(caplog: pytest.LogCaptureFixture):
    loop = asyncio.new_event_loop()
    _on_loop_exception(loop, {"message": "Fatal error", "exception": ConnectionResetError("gone")})
    _on_loop_exception(loop, {"message": "Task was destroyed"})
    loop.close()
    assert [record.levelno for record in caplog.records] == [logging.WARNING] * 2
    assert "Fatal error: gone" in caplog.text


def test_bug_in_a_callback_is_logged_and_the_service_continues(caplog: pytest.LogCaptureFixture):
    service = Service()

    def fail() -> None:
        asyncio.get_running_loop().call_soon(lambda: service.on_end())
        raise AssertionError("a bug")

    service.then = fail
    assert asyncio.run(run(service.start)) == 0
    assert service.stopped
    (record,) = caplog.records
    assert (record.levelno, record.exc_info is not None) == (logging.ERROR, True)


# ------------------------------------------------------------------------------------ processes


def execute(*arguments: str, cwd: Path) -> subprocess.CompletedProcess[str]:
    """Run Python with these arguments, without etcd's variables."""
    environment = {name: text for name, text in os.environ.items() if not name.startswith("ETCD")}
    return subprocess.run(
        [sys.executable, *arguments],
        cwd=cwd,
        env=environment,
        capture_output=True,
        text=True,
        timeout=PROCESS_SECONDS,
        check=False,
    )


def names_in(directory: Path) -> list[str]:
    """Return the names of all files in a directory."""
    return sorted(path.name for path in directory.iterdir())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("flag", "text"), [("-version", f"etcd Version: {ETCD_VERSION}"), ("-help", "-data-dir")]
)
def test_version_and_help_are_printed_without_side_effects(tmp_path: Path, flag: str, text: str):
    done = execute("-m", "pyetcd", flag, cwd=tmp_path)
    assert (done.returncode, done.stderr) == (0, "")
    assert text in done.stdout
    assert names_in(tmp_path) == []


@pytest.mark.slow
@pytest.mark.every_build
def test_help_ignores_a_broken_pipe() -> None:
    command = '"$0" -m pyetcd -help | head -n 1'
    done = subprocess.run(
        ["sh", "-c", command, sys.executable], capture_output=True, text=True, check=True
    )
    assert (done.stdout, done.stderr) == ("usage: pyetcd [flags]\n", "")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "culprit"),
    [
        (["-no-such-flag"], "no-such-flag"),
        (["-heartbeat-interval", "0"], "-heartbeat-interval"),
        ([*ANY_PORTS, "-initial-cluster", "other=http://127.0.0.1:1"], "-initial-cluster"),
    ],
)
def test_invalid_flag_is_reported_and_writes_no_files(
    tmp_path: Path, arguments: list[str], culprit: str
):
    done = execute("-m", "pyetcd", *arguments, cwd=tmp_path)
    assert done.returncode in (1, 2)
    assert culprit in done.stderr.splitlines()[-1]
    assert "Traceback" not in done.stderr
    assert names_in(tmp_path) == []


@pytest.mark.parametrize(
    ("error", "last_line"),
    [
        (
            OSError(errno.EROFS, "Read-only file system", "/data/member/wal"),
            "cannot use /data/member/wal: read-only file system; check the disk and how it is"
            " mounted, then start the member again",
        ),
        (LogLost(1 << 63, 7, 5), str(LogLost(1 << 63, 7, 5))),
        (AssertionError("broken"), "broken"),
    ],
)
def test_last_log_line_of_an_exiting_member_is_the_reason(
    error: Exception,
    last_line: str,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
):
    monkeypatch.setattr("os._exit", lambda _: None)
    die(error)
    assert caplog.records[-1].exc_info is None
    assert caplog.messages[-1] == f"pyetcd must stop: {last_line}"
    # Only a bug needs a traceback.
    assert (len(caplog.records) == 2) == isinstance(error, AssertionError)


@pytest.mark.slow
def test_die_logs_the_error_and_exits_with_status_1(tmp_path: Path):
    script = "from pyetcd.cli import die; die(OSError(5, 'the disk is broken')); print('alive')"
    done = execute("-c", script, cwd=tmp_path)
    assert (done.returncode, done.stdout) == (1, "")
    assert "pyetcd must stop" in done.stderr
    assert "the disk is broken" in done.stderr


# Leaves a cycle that only the last collection can find, and output that is not flushed yet.
WITH_GARBAGE = """
import atexit, gc, os, runpy, sys
from pyetcd import __main__ as entry, cli

class Cycle:
    def __del__(self, write=os.write):
        write(2, b"collected")

def main():
    cycle = Cycle()
    cycle.itself = cycle
    atexit.register(print, "exit handler")
    print("buffered")
    sys.exit(3)

cli.main = main
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("call", "is_collected"),
    [
        ("entry.run_as_process()", False),
        ("runpy.run_path(entry.__file__, run_name='__main__')", False),
        ("entry.main()", True),
    ],
)
def test_only_the_command_skips_the_last_collection(tmp_path: Path, call: str, is_collected: bool):
    done = execute("-c", WITH_GARBAGE + call, cwd=tmp_path)
    assert (done.returncode, done.stdout) == (3, "buffered\nexit handler\n")
    assert ("collected" in done.stderr) == is_collected


@pytest.fixture
def member(tmp_path: Path) -> Iterator[Member]:

    member = Member("solo", tmp_path)
    member.flags += ["-initial-cluster", f"solo={member.peer_url}"]
    yield member
    member.close()


@pytest.mark.slow
@pytest.mark.skipif(OTHER_SERVER, reason="only one in the place of etcd is meant")
@pytest.mark.parametrize("signum", [signal.SIGTERM, signal.SIGINT])
def test_signal_stops_a_real_member_and_keeps_its_data(member: Member, signum: signal.Signals):
    member.start()
    member.wait_serving()
    member.put("k", "v")
    assert member.process is not None
    member.process.send_signal(signum)
    assert member.wait_exit(PROCESS_SECONDS) == 0
    member.start()
    member.wait_serving()
    assert member.value("k") == "v"


def test_program_runs_without_system_calls_of_uvloop(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def refuse() -> NoReturn:
        logging.getLogger("asyncio").error("deallocating an open event loop")  # as uvloop does
        raise OSError(errno.ENOSYS, "Function not implemented")

    async def program() -> int:
        return 3

    monkeypatch.setattr(uvloop, "new_event_loop", refuse)
    assert _run_loop(program()) == 3
    assert caplog.records == []
