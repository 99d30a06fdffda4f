"""A member on a simulated computer, and a client that uses only that member."""

import asyncio
from dataclasses import dataclass, replace
from functools import partial
from typing import Final, cast

import raft
from pyetcd import bootstrap
from pyetcd.bootstrap.remote import ask_member, http_get
from pyetcd.certificates.clients import system_context
from pyetcd.config import parse
from pyetcd.config.security import IN_MEMORY
from pyetcd.member import Environment, RunningMember
from pyetcd.server.apply import ApiState
from pyetcd.server.server import MemberServer
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.commands import RenewLeases
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.messages.rpc import PutRequest, RangeRequest
from raft.testing.computer import Computer
from raft.testing.network import Host, MemoryNetwork

LEASE_ID: Final = 1
_SEGMENT_BYTES: Final = 16 * 1024
_ALL_KEYS: Final = RangeRequest(key=b"\0", range_end=b"\0", keys_only=True)


@dataclass(slots=True)
class Request:
    kind: str
    sent_at: float
    # When it succeeded, or None if it has failed or is still waiting
    served_at: float | None = None


class Member:
    def __init__(
        self, number: int, size: int, network: MemoryNetwork, seed: int, acknowledged: set[bytes]
    ) -> None:
        """Create a stopped member. All clients add their acknowledged keys to `acknowledged`."""
        self.number = number
        self.computer = Computer(network, number, seed)
        self.requests: list[Request] = []
        # The violations of safety that the client has seen, and the errors that stopped the member
        self.problems: list[str] = []
        self._size = size
        self._network = network
        self._acknowledged = acknowledged
        self._loop = asyncio.get_running_loop()
        self._state = V3State()
        self._running: RunningMember | None = None

    @property
    def server(self) -> MemberServer:
        assert self._running is not None, f"member {self.number} is not running"
        return self._running.server

    @property
    def is_running(self) -> bool:
        return self._running is not None

    def versions(self) -> dict[bytes, int]:
        """Return how often each key was written here. A watch receives exactly these writes."""
        return {pair.key: pair.version for pair in self._state.store.range(_ALL_KEYS).kvs}

    async def start(self) -> None:
        members = ",".join(f"m{number}={_url(number)}" for number in range(self._size))
        flags = [
            f"--name=m{self.number}",
            f"--data-dir={IN_MEMORY}",
            f"--listen-peer-urls={_url(self.number)}",
            f"--initial-advertise-peer-urls={_url(self.number)}",
            f"--initial-cluster={members}",
            "--snapshot-count=40",
            "--snapshot-catchup-entries=20",
            "--ui=off",
        ]
        self._running = await RunningMember.start(
            replace(parse(flags, {}), listen_client_urls=()),
            die=self._note_failure,
            on_removed=lambda: None,
            environment=self._environment(),
        )

    async def kill(self, *, lose_power: bool = False) -> None:
        running, self._running = self._running, None
        if running is not None:
            self._network.disconnect(self.number, silently=lose_power)
            self.computer.kill(lose_power=lose_power)
            await running.abort()

    def send_requests(self, value: bytes) -> None:
        """Start a write, a linearizable read and a lease renewal."""
        now, server = self._loop.time(), self.server
        key = b"%d/%d" % (self.number, len(self.requests))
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
            self.problems.append(f"a read on member {self.number} misses {sorted(lost)}")

    def _on_result(self, request: Request, result: object) -> None:
        if not isinstance(result, Exception):
            request.served_at = self._loop.time()

    def _note_failure(self, error: BaseException) -> None:
        if self.is_running:
            self.problems.append(f"member {self.number} has failed: {error!r}")

    def _environment(self) -> Environment:
        process, host = self.computer.start_process(), Host(self._network, self.number)
        return Environment(
            files=cast(raft.MemoryFiles, process.files),
            clock=process.clock,
            wall_clock=process.clock,
            states=self._note_state,
            peer_network=host,
            bootstrap_network=bootstrap.Network(
                partial(http_get, tls=system_context, network=host),
                lambda _: asyncio.sleep(0),
                partial(ask_member, tls=None, network=host),
            ),
            wrap_storage=lambda storage: replace(
                storage, directory=self.computer.directory, segment_bytes=_SEGMENT_BYTES
            ),
            create_node=partial(raft.Node, start_worker=process.start_worker),
            rng=process.rng,
        )

    def _note_state(self, v2: V2State, v3: V3State) -> list[ApiState]:
        self._state = v3
        return [v2, v3]


def _url(number: int) -> str:
    return f"http://10.0.0.{number + 1}:2380"
