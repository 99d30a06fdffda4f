"""Finds the watches and threads that tests leave behind on the shared server."""

import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final, TypeAlias
from unittest import SkipTest

from pyetcd.testing.server import Server
from pyetcd.testing.thread import sleep

# How long clients get to close their watches and stop their threads before a leak is reported
_GRACE_SECONDS: Final = 0.2
_POLL_SECONDS: Final = 0.005
# Name prefixes of threads that are not leaks: server threads, and pool threads that event loops
# keep for reuse
_OTHER_THREADS: Final = ("etcd", "wal", "snapshot_", "bcrypt_", "asyncio_", "AnyIO ", "Trio ")

# A watched key, or a thread
Resource: TypeAlias = str | threading.Thread


class LeakCheck:
    """Detects leaks by comparing the watches and threads before and after each test.

    A program under test may keep running across several tests, and start watches and threads during
    any test. Such resources only count as leaks if they remain after the program has stopped.
    """

    def __init__(self, server: Server, expected: Callable[[], list[str]] = list) -> None:
        """`expected` returns the watched keys that are never leaks."""
        self._server = server
        self._expected = expected
        self._before: list[Resource] = []
        # Maps each possible leak to the test that first left it behind.
        self._suspects: dict[Resource, str] = {}

    def begin_test(self) -> None:
        """Record the existing watches and threads.

        Call this before resetting the server, because a reset makes clients restart their watches.
        """
        self._before = self._find(self._server.watched)

    def end_test(self, test: str, *, has_program: bool) -> list[str]:
        """Return warnings about the test's leaks, or postpone them if `has_program` is true."""

        def new() -> list[Resource]:
            return [leak for leak in self._find(self._server.watched) if leak not in self._before]

        if not has_program:
            return _warnings(lambda: dict.fromkeys(new(), test))
        for resource in new():
            self._suspects.setdefault(resource, test)
        return []

    def end_session(self) -> list[str]:
        """Return the postponed warnings. Call this after all programs have stopped."""

        def remaining() -> dict[Resource, str]:
            found = self._find(self._server._backend.ever_watched)
            return {leak: test for leak, test in self._suspects.items() if leak in found}

        return _warnings(remaining)

    def _find(self, watched: Callable[[], list[str]]) -> list[Resource]:
        found: list[Resource] = []
        if self._server.is_running and not self._server.is_paused:
            with suppress(SkipTest):  # Only in-process servers can list their watches.
                found += [key for key in watched() if key not in self._expected()]
        found += [
            thread for thread in threading.enumerate() if not thread.name.startswith(_OTHER_THREADS)
        ]
        return found


def _warnings(find: Callable[[], dict[Resource, str]]) -> list[str]:
    """Return one warning for each test whose resources outlast the grace period."""
    # Count polls instead of elapsed time, so that a stall of this process does not use up the grace
    # period before the server has had a chance to notice a closed connection.
    polls_left = round(_GRACE_SECONDS / _POLL_SECONDS)
    while (leaks := find()) and polls_left:
        polls_left -= 1
        sleep(_POLL_SECONDS)
    by_test: dict[str, list[str]] = {}
    for leak, test in leaks.items():
        name = f"a watch of {leak!r}" if isinstance(leak, str) else f"the thread {leak.name!r}"
        by_test.setdefault(test, []).append(name)
    return [
        f"{test} did not end {', '.join(names)}; use clients in a with block, or call close()"
        for test, names in by_test.items()
    ]
