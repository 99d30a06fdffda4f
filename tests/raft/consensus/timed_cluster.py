"""Bare cores on a network with cut links, whose disks take a given number of ticks per write."""

import logging
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final

from raft.consensus.config import CoreConfig
from raft.errors import ProposalDropped
from raft.lab.server import Checks, LabServer, bootstrap_disk
from raft.messages import Envelope

ELECTION_TICKS: Final = 10
HUNG: Final = 1 << 30
_QUIET: Final = logging.Logger("quiet", logging.CRITICAL)


class TimedCluster:
    """A cluster that server 1 leads at first. Messages arrive within the tick."""

    def __init__(self, size: int, seed: int = 0, **options: Any) -> None:
        voters = tuple(range(1, size + 1))
        self.servers = {
            voter: LabServer(
                CoreConfig(voter, ELECTION_TICKS, 1, **options),
                bootstrap_disk(voters),
                seed * size + voter,
                _QUIET,
                lambda _: (),
                checks=Checks(),
            )
            for voter in voters
        }
        # The (sender, recipient) pairs whose messages are lost.
        self.lost: set[tuple[int, int]] = set()
        self._write_ticks: dict[int, int] = {}
        self._waited_ticks = dict.fromkeys(voters, 0)
        self._requests = 0
        for server in self.servers.values():
            server.run()
        self._deliver(self.servers[1].do(lambda core: core.campaign()))
        self.run(ELECTION_TICKS)

    @property
    def term(self) -> int:
        return max(server.core.term for server in self.servers.values())

    @property
    def leaders(self) -> list[int]:
        return [server.id for server in self.servers.values() if server.core.role == "leader"]

    def cut(self, *links: tuple[int, int]) -> None:
        self.lost |= {*links, *((second, first) for first, second in links)}

    def stop(self, server_id: int) -> None:
        del self.servers[server_id]

    def slow_down(self, server_id: int, write_ticks: int) -> None:
        self._write_ticks[server_id] = write_ticks
        self.servers[server_id].holds_writes = write_ticks > 0

    def fill(self, server_id: int, *, full: bool = True) -> None:
        self._deliver(self.servers[server_id].do(lambda core: core.report_disk_full(full=full)))

    def run(self, ticks: int) -> None:
        for _ in range(ticks):
            sent: list[Envelope] = []
            for server in self.servers.values():
                if server.writing is not None:
                    self._waited_ticks[server.id] += 1
                    if self._waited_ticks[server.id] >= self._write_ticks[server.id]:
                        self._waited_ticks[server.id] = 0
                        sent += server.finish_write()
                sent += server.tick()
            self._deliver(sent)

    def ticks_until_commit(self, limit: int) -> int:
        """Propose on each tick, and return when a proposal is applied, or `limit` if none is."""
        self._requests += 1
        data = b"%d" % self._requests
        for ticks in range(limit):
            for leader in self.leaders:
                with suppress(ProposalDropped):
                    self._deliver(self.servers[leader].do(lambda core: core.propose(data)))
            self.run(1)
            for server in self.servers.values():
                if server.applied[-1].data == data:
                    return ticks
        return limit

    def can_read(self, server_id: int) -> bool:
        """Return whether a linearizable read on a server succeeds without any delay."""
        server = self.servers[server_id]
        server.reads.clear()
        with suppress(ProposalDropped):
            self._deliver(server.do(lambda core: core.read_index(1)))
        return bool(server.reads)

    def _deliver(self, sent: Iterable[Envelope]) -> None:
        queue = deque(sent)
        while queue:
            envelope = queue.popleft()
            link = envelope.sender, envelope.recipient
            if link in self.lost or envelope.recipient not in self.servers:
                continue
            queue += self.servers[envelope.recipient].step(envelope)
