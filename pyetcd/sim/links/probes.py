"""A client that uses only one member, and records when that member serves it."""

import asyncio
from dataclasses import dataclass
from functools import partial
from typing import Final

from pyetcd.sim.machine import Machine
from pyetcd.v3.machine.commands import RenewLeases
from pyetcd.v3.messages.rpc import PutRequest, RangeRequest

LEASE_ID: Final = 1
_ALL_KEYS: Final = RangeRequest(key=b"\0", range_end=b"\0", keys_only=True)


@dataclass(slots=True)
class Request:
    kind: str
    sent_at: float
    # When it succeeded, or None if it has failed or is still waiting
    served_at: float | None = None


class Probe:
    def __init__(self, machine: Machine, acknowledged: set[bytes]) -> None:
        """All probes add their acknowledged keys to `acknowledged`."""
        self.requests: list[Request] = []
        self._machine = machine
        self._acknowledged = acknowledged
        self._loop = asyncio.get_running_loop()

    def versions(self) -> dict[bytes, int]:
        """Return how often each key was written here. A watch receives exactly these writes."""
        return {pair.key: pair.version for pair in self._machine.state.store.range(_ALL_KEYS).kvs}

    def send_requests(self, value: bytes) -> None:
        """Start a write, a linearizable read and a lease renewal, if the member is ready."""
        now, server = self._loop.time(), self._machine.server
        if server is None or not server.is_ready:
            return
        key = b"%d/%d" % (self._machine.number, len(self.requests))
        write, read, renewal = Request("write", now), Request("read", now), Request("renewal", now)
        self.requests += write, read, renewal
        server.propose(PutRequest(key, value), partial(self._on_written, write, key))
        server.read_index(partial(self._on_read, read, set(self._acknowledged)))
        server.propose(RenewLeases((LEASE_ID,)), partial(self._on_result, renewal))

    def _on_written(self, request: Request, key: bytes, result: object) -> None:
        self._on_result(request, result)
        if request.served_at is not None:
            self._acknowledged.add(key)

    def _on_read(self, request: Request, expected: set[bytes], error: object) -> None:
        self._on_result(request, error)
        if error is None and (lost := expected - self.versions().keys()):
            raise AssertionError(f"a read on {self._machine.name} misses {sorted(lost)}")

    def _on_result(self, request: Request, result: object) -> None:
        if not isinstance(result, Exception):
            request.served_at = self._loop.time()
