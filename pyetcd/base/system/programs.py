"""How commands start a user's program, so that it behaves as if the shell had started it."""

import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Any, Final

# What Python puts into LC_CTYPE if it starts in the C locale
_COERCED_LOCALES: Final = ("C.UTF-8", "C.utf8", "UTF-8")


def start_options(variables: Mapping[str, str]) -> dict[str, Any]:
    """Return `Popen`'s options to pass on the caller's open files and variables, plus these."""
    environment = dict(os.environ)
    if environment.get("LC_CTYPE") in _COERCED_LOCALES:
        # Only Linux keeps the variables with which this process was started.
        with suppress(OSError), open("/proc/self/environ", "rb") as file:
            given = dict(os.fsdecode(item).partition("=")[::2] for item in file.read().split(b"\0"))
            environment["LC_CTYPE"] = given.get("LC_CTYPE", "")
            if "LC_CTYPE" not in given:
                del environment["LC_CTYPE"]
    # The files that Python itself has opened are not inheritable.
    return {"env": environment | dict(variables), "close_fds": False}


def is_in_foreground() -> bool:
    """Return whether a terminal sends Ctrl-C to this process and to the programs that it starts."""
    if sys.platform == "win32":
        return True
    try:
        with open("/dev/tty", "rb", buffering=0) as terminal:
            return os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
    except OSError:
        return False


@contextmanager
def forwarding_sigterm(forward: Callable[[], object]) -> Iterator[None]:
    """Within the block, SIGTERM calls `forward` before it has its usual effect on this process."""
    previous = signal.getsignal(signal.SIGTERM)
    if threading.current_thread() is not threading.main_thread() or previous is signal.SIG_IGN:
        yield
        return

    def handle(number: int, frame: FrameType | None) -> None:
        forward()
        if callable(previous):
            previous(number, frame)
        else:
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)

    signal.signal(signal.SIGTERM, handle)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, previous)
