"""Runs a member with three bugs, to check that the fault tests notice them.

python -m tests.cluster.broken PLAN FLAG...
"""

import itertools

from pyetcd.server.commands import Command
from pyetcd.server.requests.proposals import ReadDone
from pyetcd.server.requests.waiters import Client, Done
from pyetcd.server.server import MemberServer
from pyetcd.v2.commands import Set
from pyetcd.v2.store import Event
from pyetcd.v2.store.node import KeyNode
from pyetcd.v3.services.contention import Contention, Winner
from pyetcd.v3.transport.call import Call
from scripts.soak.start import main


def answer_stale_reads() -> None:
    """Answer quorum reads without asking a quorum."""

    def read_index(
        self: MemberServer, done: ReadDone, client: Client | None = None, request: object = None
    ) -> None:
        self.call_later(0, lambda: done(None))

    MemberServer.read_index = read_index  # type: ignore[method-assign]


def lose_writes() -> None:
    """Acknowledge every tenth write of the writers without applying it."""
    server_propose = MemberServer.propose
    turns = itertools.count(1)

    def propose(
        self: MemberServer,
        command: Command,
        done: Done,
        last_sweep: int = 0,
        client: Client | None = None,
        user: str = "",
        growth: int = 0,
    ) -> None:
        if isinstance(command, Set) and command.value and "/writes/" in command.path:
            if next(turns) % 10 == 0:
                index = self.applier.states[0].store.index + 1
                node = KeyNode(command.path, command.value, index, index, None)
                event = Event("set", index, command.path, node, None, self.cluster_time())
                self.call_later(0, lambda: done(event))
                return
        server_propose(self, command, done, last_sweep, client, user, growth)

    MemberServer.propose = propose  # type: ignore[method-assign]


def grant_every_lock() -> None:
    """Tell the gRPC callers of the coordination workload that they have won, without a key."""
    server_contend = Contention.contend

    async def contend(
        self: Contention, name: bytes, value: bytes, lease: int, call: Call
    ) -> Winner | None:
        if name.startswith(b"coordination/"):
            return Winner(b"%b/%x" % (name, lease), 1, lease, self.kv.header())
        return await server_contend(self, name, value, lease, call)

    Contention.contend = contend  # type: ignore[method-assign]


if __name__ == "__main__":
    answer_stale_reads()
    lose_writes()
    grant_every_lock()
    main()
