"""A fake network of running members."""

import asyncio
from dataclasses import dataclass, field

from pyetcd.member.bootstrap.remote import Network
from pyetcd.server.cluster.membership import Membership
from pyetcd.server.cluster.peer_pages import Answer, Unreachable
from raft.transport.handshake import Hello


@dataclass
class FakeNetwork:
    """Answers by URL. All other URLs are unreachable."""

    answers: dict[str, Answer] = field(default_factory=dict)
    # URLs that never answer.
    silent: set[str] = field(default_factory=set)
    # Addresses by host name.
    hosts: dict[str, str] = field(default_factory=dict)
    asked: list[str] = field(default_factory=list)
    cancelled: list[str] = field(default_factory=list)

    def serve(self, cluster: Membership, *urls: str) -> None:
        """Answer with a cluster at these peer URLs."""
        for url in urls:
            body = cluster.peer_members_json()
            self.answers[f"{url}/members"] = Answer(200, f"{cluster.id:x}", body)

    def network(self) -> Network:
        """Return the network for `plan`."""
        return Network(self._get, self._resolve, self._ask_nobody)

    async def _get(self, url: str) -> Answer:
        self.asked.append(url)
        if url in self.silent:
            try:
                await asyncio.Event().wait()
            finally:
                self.cancelled.append(url)
        if url not in self.answers:
            raise Unreachable("connection refused")
        return self.answers[url]

    async def _ask_nobody(self, url: str, hello: Hello) -> str:
        raise Unreachable(f"{url} is not asked")

    async def _resolve(self, host: str) -> str | None:
        return self.hosts.get(host)
