"""Members with and without data, as a starting member sees them."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from pyetcd.base.parsers.urls import parse_urls_map
from pyetcd.member.bootstrap.remote import Network
from pyetcd.member.bootstrap.without_data import Dialer, Waiting
from pyetcd.server.cluster.membership import Member, Membership
from pyetcd.server.cluster.peer_pages import Answer
from raft import MemberRemoved
from raft.transport.handshake import Hello
from tests.pyetcd.member.bootstrap.network import FakeNetwork

A, B, C = (f"http://1.0.0.{number}:1" for number in (1, 2, 3))
PEERS = f"a={A},b={B},c={C}"
FLAGS_ID = Membership.initial(parse_urls_map(PEERS), "etcd-cluster").id
NAMES = {A: "a", B: "b", C: "c"}
OLD = Member(1, "a", (A,), ("http://1.0.0.1:2",))
RUNNING = Membership(
    0xFEED,
    {
        1: OLD,
        2: Member(2, "b", (B,), ("http://1.0.0.2:2",)),
        3: Member(3, "c", (C,), ("http://1.0.0.3:2",)),
    },
)


class World(FakeNetwork):
    """Members with and without data, which can answer the question of a new one."""

    def __init__(self) -> None:
        super().__init__()
        # By peer URL; the last answer is repeated.
        self.replies: dict[str, list[str]] = {}
        self.waiting: Waiting | None = None
        self.questions: list[Hello] = []
        # Another member dials the old one.
        self.dialers = {Dialer(1, (B,))}

    def add_empty(self, url: str, member: int, flags: int = FLAGS_ID, dialer: str = "") -> None:
        """Let a member without data answer."""
        page = Waiting(Member(member, NAMES[url], (url,)), flags)
        if dialer:
            page.dialers.add(Dialer(9, (dialer,)))
        self.answers[f"{url}/members"] = Answer(503, "", page.page())

    def network(self) -> Network:
        return super().network()._replace(ask=self._answer, open_ports=self._open)

    async def _answer(self, url: str, hello: Hello) -> str:
        self.questions.append(hello)
        replies = self.replies.get(url)
        if replies is None:
            raise OSError("connection refused")
        reply = replies.pop(0) if len(replies) > 1 else replies[0]
        if reply == "removed":
            raise MemberRemoved
        if reply == "accepted":
            changed = Membership(RUNNING.id, dict(RUNNING.members))
            changed.replace(1, hello.sender, 2)
            self.serve(changed, B, C)
        return reply

    @asynccontextmanager
    async def _open(self, waiting: Waiting) -> AsyncIterator[None]:
        self.waiting = waiting
        waiting.dialers |= self.dialers
        yield
