"""Process settings for shells, containers and systemd: streams, signals, limits, notifications."""

import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Final

try:
    import resource
except ImportError:
    pass  # on Windows

# The usual limit of Linux, if a sandbox does not tell it. On Windows, `select` of Python can wait
# for 512 sockets.
_USUAL_DESCRIPTORS: Final = 512 if sys.platform == "win32" else 1024
# More is not possible on macOS if the maximum is "unlimited".
_MACOS_DESCRIPTORS: Final = 10_240
_UNLIMITED: Final = 2**64 - 1
# `timeout` sends its signal twice at once: to the process, and to its group.
_REPEAT_SECONDS: Final = 1.0


def open_standard_streams() -> None:
    """Open /dev/null in place of standard streams that were closed, as `pyetcd <&- >&-` does.

    Otherwise the next socket or file would get the descriptor of such a stream, and its output.
    """
    for descriptor, name in enumerate(("stdin", "stdout", "stderr")):
        try:
            os.fstat(descriptor)
        except OSError:
            # The kernel assigns the lowest free descriptor, which is this one.
            opened = os.open(os.devnull, os.O_RDWR)
            assert opened == descriptor, f"standard stream {descriptor} has number {opened}"
            os.set_inheritable(descriptor, True)
            setattr(sys, name, os.fdopen(descriptor, "w" if descriptor else "r", closefd=False))


def name_process() -> None:
    """Give the process the name of the command, such as `etcd`, for `pgrep` and `killall`.

    Its command line then begins like that of a compiled program, and not with the interpreter.
    """
    command = os.path.abspath(sys.argv[0])
    if command.endswith("/__main__.py"):
        command = os.path.dirname(command)
    directory, name = os.path.split(command)
    try:
        with open("/proc/self/comm", "wb", buffering=0) as file:
            file.write(os.fsencode(name[:15]))
        # The kernel has replaced a name that was found in PATH by the whole path.
        first = name if directory in os.get_exec_path() else sys.argv[0]
        _replace_arguments([first, *sys.argv[1:]])
    except (OSError, ValueError, IndexError):
        pass  # other systems than Linux have no such files, and sandboxes protect or shorten them


def _replace_arguments(words: list[str]) -> None:
    """Replace what /proc/PID/cmdline and `ps` show, as PostgreSQL and nginx do."""
    with open("/proc/self/stat", "rb") as file:
        # The second field is a name in parentheses, which can have blanks.
        fields = file.read().rpartition(b")")[2].split()
    start, end = int(fields[45]), int(fields[46])  # 0 if they are hidden
    line = b"\0".join(map(os.fsencode, words))
    if start and len(line) < end - start:
        with open("/proc/self/mem", "r+b", buffering=0) as memory:
            memory.seek(start)
            memory.write(line.ljust(end - start, b"\0"))


def end_on_signals() -> None:
    """Let SIGTERM and SIGINT end this process at once, also if it is PID 1 of a container."""
    is_init = os.getpid() == 1
    for signum in (signal.SIGTERM, signal.SIGINT):
        # The kernel drops signals for PID 1 that have no handler.
        signal.signal(signum, _exit if is_init else signal.SIG_DFL)
    if is_init and sys.platform != "win32":
        # Orphaned processes of `docker exec` become children of PID 1. The kernel then removes them
        # when they end.
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)


@contextmanager
def interrupted_by_signals() -> Iterator[None]:
    """Let SIGTERM and SIGHUP interrupt a block like Ctrl-C, so that it removes unfinished files.

    After the block, the signal ends the process. In other threads than the main one, this does
    nothing.
    """
    received: dict[int, float] = {}

    def interrupt(signum: int, frame: FrameType | None) -> None:
        before, received[signum] = received.get(signum), time.monotonic()
        if before is not None and received[signum] - before < _REPEAT_SECONDS:
            return
        on_interrupt = signal.getsignal(signal.SIGINT)
        # Shells let background processes ignore SIGINT, but these must end after SIGTERM, too.
        if not callable(on_interrupt):
            raise KeyboardInterrupt
        on_interrupt(signal.SIGINT, frame)

    signals = [signal.SIGTERM]
    if sys.platform != "win32":
        signals.append(signal.SIGHUP)
    if threading.current_thread() is not threading.main_thread():
        signals = []
    # A program can have a handler of its own, and `nohup` lets it ignore SIGHUP.
    signals = [it for it in signals if signal.getsignal(it) is signal.SIG_DFL]
    for signum in signals:
        signal.signal(signum, interrupt)
    try:
        yield
    finally:
        for signum in signals:
            signal.signal(signum, signal.SIG_DFL)
        if received:
            first = next(iter(received))
            signal.raise_signal(first)
            _exit(first, None)  # The kernel drops the signal for PID 1.


def _exit(signum: int, _frame: FrameType | None) -> None:
    os._exit(128 + signum)


def descriptor_limit() -> int:
    """Return how many files and connections this process can have open."""
    return _soft_limit("RLIMIT_NOFILE", _USUAL_DESCRIPTORS)


def memory_limit() -> int:
    """Return how much virtual memory this process can have; 2^64 - 1 if there is no limit."""
    return _soft_limit("RLIMIT_AS", _UNLIMITED)


def _soft_limit(name: str, default: int) -> int:
    """Return a limit of this process, or `default` on Windows or if a sandbox does not tell it."""
    if sys.platform == "win32":
        return default
    try:
        limit = resource.getrlimit(getattr(resource, name))[0]
    except OSError:
        return default
    return _UNLIMITED if limit == resource.RLIM_INFINITY else limit


def raise_descriptor_limit() -> None:
    """Raise the limit for open files to the maximum, because each connection needs a descriptor.

    The usual limit of 1024 only protects programs that call `select`.
    """
    if sys.platform == "win32":
        return
    try:
        usual, most = resource.getrlimit(resource.RLIMIT_NOFILE)
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
        except (OSError, ValueError):
            # On macOS, the maximum is usually "unlimited", which it does not accept as a limit.
            resource.setrlimit(resource.RLIMIT_NOFILE, (max(usual, _MACOS_DESCRIPTORS), most))
    except (OSError, ValueError):
        pass  # a sandbox may forbid this, and the old limit also works


def notify_service_manager(state: str) -> None:
    """Send a state such as `READY=1` to systemd. Units with `Type=notify` wait for it."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if not address or sys.platform == "win32":
        return
    if address.startswith("@"):
        address = "\0" + address[1:]  # an abstract socket
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.settimeout(1)
            sender.sendto(state.encode(), address)
    except OSError as error:
        # Imported late, because pyetcdctl, which never comes here, starts faster without it.
        import logging

        log = logging.getLogger(__name__)
        log.warning("cannot send %s to the service manager at %r: %s", state, address, error)
