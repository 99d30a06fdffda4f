"""A client that uses only one member, and records when that member serves it."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.v3.machine.commands import RenewLeases
from raft.sim import Unsafe
from scripts.sim.machine import Machine
from scripts.sim.records.v3 import V3History

# Far above the IDs that `V3Client` uses
LEASE_ID: Final = 1 << 62


@dataclass(slots=True)
class Request:
    kind: str
    sent_at: float
    # When it succeeded, or None if it has failed or is still waiting
    served_at: float | None = None


class Probe:
    """Sends requests at a fixed rate, whereas the other clients wait, pause and change members."""

    def __init__(self, machine: Machine, history: V3History) -> None:
        self.machine = machine
        self.requests: list[Request] = []
        self._history = history
        self._loop = asyncio.get_running_loop()

    def send_requests(self, value_bytes: int, on_written: Callable[[], None]) -> None:
        """Start a write, a linearizable read and a lease renewal. The member must be ready."""
        now, server = self._loop.time(), self.machine.server
        assert server is not None, f"{self.machine.name} is not running"
        # The value is unique, so the history notices if it is applied twice.
        value = (b"%d" % len(self.requests)).ljust(value_bytes)
        put = PutRequest(b"probe/%d" % self.machine.number, value)
        write, read, renewal = Request("write", now), Request("read", now), Request("renewal", now)
        self.requests += write, read, renewal
        server.propose(put, partial(self._on_written, write, on_written))
        server.read_index(partial(self._on_read, read, self._history.answered_revision))
        server.propose(RenewLeases((LEASE_ID,)), partial(self._on_result, renewal))

    def _on_written(self, request: Request, on_written: Callable[[], None], result: object) -> None:
        self._on_result(request, result)
        if request.served_at is not None:
            history, revision = self._history, self.machine.state.store.revision
            history.answered_revision = max(history.answered_revision, revision)
            on_written()

    def _on_read(self, request: Request, least: int, error: object) -> None:
        self._on_result(request, error)
        revision = self.machine.state.store.revision
        if error is None and revision < least:
            raise Unsafe(f"a read on {self.machine.name} sees revision {revision}, not {least}")

    def _on_result(self, request: Request, result: object) -> None:
        if not isinstance(result, Exception):
            request.served_at = self._loop.time()
