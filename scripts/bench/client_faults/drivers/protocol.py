"""The settings and reports that the Python drivers share. It needs only the standard library."""

import asyncio
import os
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Final

TTL_SECONDS: Final = 10
# The default of etcdctl
TIMEOUT_SECONDS: Final = 5
INTERVAL_SECONDS: Final = 0.5

URLS: Final = sys.argv[1:]
KEY: Final = os.environ["KEY"]
CA_FILE: Final = os.environ.get("CA_FILE")
PASSWORD: Final = os.environ.get("PASSWORD", "")


def report(number: int, *words: object) -> None:
    """Print a line about a client, in one system call so that threads cannot interleave."""
    line = " ".join(map(str, (number, *words))).replace("\n", " ")
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def wait_for_start(number: int) -> None:
    """Report that a client is ready, and wait for those of all other drivers."""
    report(number, "ready")
    os.read(sys.stdin.fileno(), 1)


@contextmanager
def reporting_errors(number: int, *words: str) -> Iterator[None]:
    """Report an exception of the block instead of raising it."""
    try:
        yield
    except Exception as error:
        report(number, *words, repr(error))


@contextmanager
def request(number: int, operation: str) -> Iterator[None]:
    """Report the block as a request, which fails if it raises an exception."""
    report(number, "request", operation)
    with reporting_errors(number, "failed", operation):
        yield
        report(number, "ok", operation)


async def send_requests(number: int, **operations: Callable[[], Awaitable[object]]) -> None:
    """Repeat some operations forever."""
    while True:
        for name, operation in operations.items():
            with request(number, name):
                await operation()
        await asyncio.sleep(INTERVAL_SECONDS)
