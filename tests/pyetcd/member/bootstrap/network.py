"""A fake network of running members."""

import asyncio
from contextlib import ExitStack
from dataclasses import dataclass, field

from pyetcd.config import Config
from pyetcd.member.bootstrap import Hooks, Outcome, Start, open_log
from pyetcd.member.bootstrap.decision import Facts, next_step
from pyetcd.member.bootstrap.facts import read_flags
from pyetcd.member.bootstrap.first_identity import find_identity
from pyetcd.member.bootstrap.remote import Network
from pyetcd.server.cluster.membership import Membership
from pyetcd.server.cluster.peer_pages import Answer, Unreachable
from raft import DiskStorage, MemoryFiles, StorageConfig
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
        """Return the network for a starting member."""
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


async def first_start(config: Config, network: Network, hooks: Hooks | None = None) -> Outcome:
    """Return how a member without any files starts, but create no log."""
    step = next_step(Facts(), read_flags(config))
    identity = await find_identity(config, step, network, hooks or Hooks())
    return Outcome(Start.JOIN if identity.joined else Start.NEW, identity)


async def restart(config: Config, stored_identity: bytes, network: Network) -> Outcome:
    """Return how a member starts from a log in memory that has this identity."""
    storage, files = StorageConfig(config.data_dir, segment_bytes=4096), MemoryFiles()
    DiskStorage.create(storage, stored_identity, files).close()
    with ExitStack() as closing:
        return (await open_log(config, storage, files, network, closing))[0]
