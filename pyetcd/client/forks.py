"""Keeps the clients of a forked child apart from those of its parent.

The child gets a copy of every client, but the connections, tasks, leases and watches still belong
to the parent. Three tools separate them:

- `PerProcess` holds what a client must build again in the child, such as its transport.
- `Origin` marks what the child must not use, such as a lease.
- `close_in_children` keeps a connection from staying open in the child.

`event_loop.py` also pauses the background threads during the fork.
"""

import os
import socket
import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from typing import Final, TypeAlias

from pyetcd.client.errors import FORKED

# A process ID and a generation. The ID alone may be reused, and the generation alone misses a fork
# by a C program such as uWSGI, which does not run Python's fork handlers.
_Process: TypeAlias = tuple[int, int]

_generation = 0
_sockets: Final[weakref.WeakSet[socket.socket]] = weakref.WeakSet()


def generation() -> int:
    """Return a number that is greater in a child of `os.fork` than in its parent."""
    return _generation


def _this_process() -> _Process:
    return os.getpid(), _generation


class Origin:
    """The process that created an object."""

    __slots__ = ("_process",)

    def __init__(self) -> None:
        self._process = _this_process()

    @property
    def is_inherited(self) -> bool:
        """Whether the object was created before a fork, and this process is the child."""
        return self._process != _this_process()

    def check(self) -> None:
        """Raise RuntimeError if the object is inherited."""
        if self.is_inherited:
            raise RuntimeError(FORKED)


class PerProcess[T]:
    """A value that each process creates on first use. Any thread can use it.

    A child keeps its parent's value without touching it, because finalizers would try to close it.
    """

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        self._values: dict[_Process, T] = {}
        # The child needs its own lock, since another thread may hold the parent's during the fork.
        self._locks: dict[_Process, threading.Lock] = {}

    def get(self) -> T:
        """Return the value of this process."""
        process = _this_process()
        if process not in self._values:
            with self._locks.setdefault(process, threading.Lock()):
                if process not in self._values:
                    self._values[process] = self._create()
        return self._values[process]

    def peek(self) -> T | None:
        """Return the value of this process if it has been created."""
        return self._values.get(_this_process())


def close_in_children(sock: socket.socket) -> socket.socket:
    """Make forked children drop their copy of a socket, and return the socket."""
    _sockets.add(sock)
    return sock


def _start_child() -> None:
    global _generation
    _generation += 1
    # Replace each descriptor instead of closing it. Otherwise, the parent's objects would refer to
    # whichever file gets that number next.
    for sock in _sockets:
        if sock.fileno() >= 0:
            with suppress(OSError), open(os.devnull, "rb", buffering=0) as null:
                os.dup2(null.fileno(), sock.fileno(), inheritable=False)
    _sockets.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_start_child)
