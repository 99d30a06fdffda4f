"""Lets a command behave as a container's first process as it does anywhere else.

The kernel drops the signals that process 1 does not handle, and makes it the parent of all orphans.
"""

import os
import signal
import sys
from contextlib import suppress
from typing import Final

# The `si_code` of a signal from a terminal, which the whole process group receives
_FROM_KERNEL: Final = 0x80


def leave_first_process() -> None:
    """If this is process 1, continue in a child. Call this before any thread is started.

    The parent forwards signals, reaps orphans, and exits with the child's status.
    """
    if sys.platform != "linux" or os.getpid() != 1:
        return
    from_keyboard = {signal.SIGINT, signal.SIGQUIT}
    awaited = from_keyboard | {signal.SIGTERM, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2}
    awaited.add(signal.SIGCHLD)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, awaited)
    child = os.fork()
    if not child:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        return
    while True:
        received = signal.sigwaitinfo(awaited)
        if received.si_signo == signal.SIGCHLD:
            while (reaped := os.waitpid(-1, os.WNOHANG))[0]:
                if reaped[0] == child:
                    status = os.waitstatus_to_exitcode(reaped[1])
                    os._exit(status if status >= 0 else 128 - status)
        elif received.si_signo not in from_keyboard or received.si_code != _FROM_KERNEL:
            os.kill(child, received.si_signo)


def reap_orphans() -> None:
    """Let a server remain process 1, for tools that watch it. It gets no status of any child."""
    if sys.platform == "linux" and os.getpid() == 1:
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)


def protect_member() -> None:
    """In a member's container, make the kernel kill this process first when memory runs out."""
    with suppress(OSError), open("/proc/1/comm", "rb") as name:
        if name.read() in (b"etcd\n", b"pyetcd\n"):
            with open("/proc/self/oom_score_adj", "wb") as score:
                score.write(b"1000")
