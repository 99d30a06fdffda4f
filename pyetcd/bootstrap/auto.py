"""The start of a member without data, with `-initial-cluster-state auto`.

The member looks for its cluster until it has an identity. There are three cases:

- **The cluster has a member with its URLs.** That was this member, before it lost its data. The
  leader replaces it by this one, see `pyetcd/server/replacement.py`.
- **`pyetcdctl member add` has added it**, and it starts for the first time. Then it joins.
- **No member of `-initial-cluster` has any data, and all of them run.** Then they create a cluster.
  One of them decides on it alone, so that there cannot be two.

The member draws a random ID, which no member before it has used. So nobody takes it for its old
self, which may have given votes and acknowledged writes that this one does not know.
"""

import asyncio
import logging
import time
from typing import Final

from pyetcd.bootstrap.advice import how_to_join, how_to_replace
from pyetcd.bootstrap.identity import BootstrapError, Identity
from pyetcd.bootstrap.new_id import draw_id
from pyetcd.bootstrap.remote import (
    Failure,
    Finding,
    Network,
    RemoteCluster,
    WithoutData,
    look,
    probe_seconds,
    same_urls,
)
from pyetcd.bootstrap.waiting import Waiting
from pyetcd.config import Config
from pyetcd.server.commands import COMMAND_VERSION
from pyetcd.server.membership import Member, Membership, cluster_id
from pyetcd.server.replacement import ACCEPTED, LATER, REFUSED, ReplaceRequest, hash_token
from pyetcd.system.logs import NOTICE
from raft import MemberRemoved, PeerRejected
from raft.transport.handshake import Hello

log = logging.getLogger(__name__)

# The limit on each step of a request. It doubles while requests time out and no cluster is found.
LOOK_SECONDS: Final = 1.0
LONGEST_LOOK_SECONDS: Final = 8.0
# The pause between two looks grows, because a member can wait for days.
PAUSE_SECONDS: Final = 0.1
LAST_PAUSE_SECONDS: Final = 1.0
# What this member waits for is logged after this time, because most reasons pass at once.
PATIENCE_SECONDS: Final = 1.0
# How often the log repeats what this member waits for.
REMIND_SECONDS: Final = 30.0
# All members must be seen without data for this time before they create a cluster. A member with
# data that is not in -initial-cluster dials them at least this often.
QUIET_SECONDS: Final = 3.0
# The leader notices within this time that the connection to a lost machine has broken.
BREAK_SECONDS: Final = 10.0


async def find_identity(
    config: Config, flags: Membership, member: Member, network: Network
) -> Identity:
    """Wait for the cluster of a member without data, and return its identity there.

    `flags` is the cluster of `-initial-cluster`, whose IDs depend on nothing else, and `member` is
    this member in it. Raises BootstrapError if the flags contradict the cluster.
    """
    waiting = Waiting(member._replace(id=draw_id(config)), flags.id)
    async with network.open_ports(waiting):
        return await AutoStart(config, flags, network, waiting).find()


class AutoStart:
    """Looks for the cluster of a member without data."""

    def __init__(
        self, config: Config, flags: Membership, network: Network, waiting: Waiting
    ) -> None:
        """See `find_identity`."""
        self._config = config
        self._flags = flags
        self._network = network
        self._waiting = waiting
        self._own = waiting.member
        self._look_seconds = probe_seconds(config, LOOK_SECONDS)
        # The IDs of all members when they were first seen together without data, and the time.
        self._seen: tuple[tuple[int, ...], float] = (), 0.0
        # Since when the leader says that the old member runs; 0 if it does not.
        self._refused_since = 0.0

    async def find(self) -> Identity:
        """Return the identity of this member in its cluster. Raises BootstrapError."""
        log_at, level, began = 0.0, NOTICE, time.monotonic()
        while True:
            found = await self._look()
            if isinstance(found, Identity):
                return found
            now = time.monotonic()
            if found != self._waiting.reason:
                self._waiting.reason = found
                log_at, level = now + PATIENCE_SECONDS, NOTICE
            elif now >= log_at:
                log.log(level, "%s has no data, and waits: %s", self._config.name, found)
                log_at, level = now + REMIND_SECONDS, logging.WARNING
            await asyncio.sleep(min(max(PAUSE_SECONDS, (now - began) / 20), LAST_PAUSE_SECONDS))

    async def _look(self) -> Identity | str:
        """Return the identity, or what is missing."""
        urls = {url for member in self._flags.in_order() for url in member.peer_urls}
        urls |= {url for dialer in self._waiting.dialers for url in dialer.peer_urls}
        findings = await look(
            sorted(urls - {*self._own.peer_urls}), self._network, timeout_seconds=self._look_seconds
        )
        clusters = [it for it in findings if isinstance(it, RemoteCluster)]
        if not clusters:
            is_slow = any(isinstance(it, Failure) and it.timed_out for it in findings)
            if is_slow and self._look_seconds < LONGEST_LOOK_SECONDS:
                self._look_seconds *= 2
            return self._create(findings)
        ids = sorted({it.cluster_id for it in clusters})
        if len(ids) > 1:
            where = ", ".join(f"{it.cluster_id:x} at {it.url}" for it in clusters)
            return f"members of several clusters answer: {where}; stop those of the wrong one"
        return await self._return_to(clusters, findings)

    # ------------------------------------------------------------------------- a running cluster

    async def _return_to(
        self, clusters: list[RemoteCluster], findings: list[Finding]
    ) -> Identity | str:
        """Find this member in its cluster, or let it replace its old self."""
        for remote in clusters:
            same = next((it for it in remote.members if it.id == self._own.id), None)
            if same is not None:
                await self._check_is_own(same)
                return self._join(remote, same.id)
        config, remote = self._config, clusters[0]
        old = await self._find_old(clusters)
        if old is None:
            return self._describe_stranger(remote)
        if old.name not in ("", config.name):
            raise BootstrapError(
                f"{','.join(old.peer_urls)} belongs to {old.name} in cluster"
                f" {remote.cluster_id:x}; write -name {old.name}, or other URLs for {config.name}"
            )
        voters = [it.id for it in remote.members if not it.is_learner]
        if not old.name and old.id in voters and len(voters) == 2:
            # `pyetcdctl member add` has added the second voter, and nothing is committed without
            # it. Its ID cannot have voted for anybody but the first one, which has all entries.
            return self._join(remote, old.id)
        return await self._replace(old, remote, findings)

    async def _check_is_own(self, entry: Member) -> None:
        """Raise BootstrapError if another member has the ID of this one."""
        if not await same_urls(entry.peer_urls, self._own.peer_urls, self._network):
            raise BootstrapError(
                f"the member at {','.join(entry.peer_urls)} has the ID {entry.id:x}, too; each"
                f" member needs a -data-dir of its own, and no copy: delete {self._config.data_dir}"
            )

    async def _find_old(self, clusters: list[RemoteCluster]) -> Member | None:
        """Return the member with the URLs of this one.

        One that has run comes first, because a member that lags behind may not know it yet.
        """
        entries = {it.id: it for remote in clusters for it in remote.members}
        for entry in sorted(entries.values(), key=lambda it: (not it.name, not it.client_urls)):
            if await same_urls(entry.peer_urls, self._own.peer_urls, self._network):
                return entry
        return None

    def _describe_stranger(self, remote: RemoteCluster) -> str:
        """Return how a member becomes one of this cluster, which does not know its URLs."""
        own, urls = self._config.name, ",".join(self._own.peer_urls)
        for member in remote.members:
            if member.name == own:
                return (
                    f"cluster {remote.cluster_id:x} knows {own} at {','.join(member.peer_urls)},"
                    f" and not at {urls}; correct that with: pyetcdctl member update {member.id:x}"
                    f" --peer-urls={urls}"
                )
        advice = how_to_join(self._config, self._own.peer_urls, remote)
        return f"cluster {remote.cluster_id:x} has no member at {urls}; {advice}"

    async def _replace(
        self, old: Member, remote: RemoteCluster, findings: list[Finding]
    ) -> Identity | str:
        """Ask all members for the place of the old one; return the reason to wait."""
        is_reached = any(it.expected_id == old.id for it in self._waiting.dialers)
        token_hash = hash_token(self._config.initial_cluster_token)
        text = ReplaceRequest(old.id, COMMAND_VERSION, is_reached, token_hash).encode()
        others = [it for it in remote.members if it.id != old.id]
        questions = [self._ask(remote, it, url, text) for it in others for url in it.peer_urls]
        answers = [it for it in await asyncio.gather(*questions) if it is not None]
        if ACCEPTED in answers:
            return f"the leader replaces {old.id:x} by {self._own.id:x}"
        for answer in answers:
            if answer.startswith(REFUSED):
                self._refuse(answer.removeprefix(REFUSED))
                return answer.removeprefix(REFUSED)
        self._refused_since = 0.0
        if lost := self._describe_lost(old, remote, findings):
            return lost
        if not answers:
            return f"no member of cluster {remote.cluster_id:x} answers"
        reasons = [it.removeprefix(LATER) for it in answers if it.startswith(LATER)]
        if len(reasons) == len(answers):
            # Followers only say that another member leads.
            return max(reasons, key=len)
        # Earlier releases do not know the question, and answer something else.
        if not old.name:
            return self._join(remote, old.id)  # as with -initial-cluster-state existing
        return (
            f"some members run an earlier release of pyetcd, which cannot replace {old.id:x};"
            f" upgrade them, or {how_to_replace(old, self._config, remote)}"
        )

    async def _ask(self, remote: RemoteCluster, member: Member, url: str, text: str) -> str | None:
        """Return the answer of a member, or None. Raises BootstrapError if it is final."""
        own = self._own
        hello = Hello(remote.cluster_id, own.id, member.id, text, own.peer_urls)
        try:
            return await self._network.ask(url, hello)
        except MemberRemoved:
            raise BootstrapError(
                f"member {own.id:x} was removed before it had data; delete {self._config.data_dir},"
                " and start it again"
            ) from None
        except (OSError, PeerRejected) as error:
            log.debug("cannot ask %s: %s", url, error)
            return None

    def _refuse(self, reason: str) -> None:
        """Raise BootstrapError if the old member really runs.

        The leader needs some seconds to notice that a machine has lost its power.
        """
        now = time.monotonic()
        self._refused_since = self._refused_since or now
        if now - self._refused_since > BREAK_SECONDS:
            raise BootstrapError(reason)

    def _describe_lost(self, old: Member, remote: RemoteCluster, findings: list[Finding]) -> str:
        """Return what to do if a majority of the voters has lost its data; otherwise ""."""
        empty = {it.url for it in findings if isinstance(it, WithoutData)}
        voters = [it for it in remote.members if not it.is_learner]
        lost = [it for it in voters if it.id == old.id or not empty.isdisjoint(it.peer_urls)]
        if 2 * len(lost) < len(voters):
            return ""
        rest = [it.name for it in remote.members if it not in lost]
        return (
            f"{len(lost)} of {len(voters)} members have lost their data, so the others have no"
            f" majority: {' '.join(it.name for it in lost)}. Mount their old disks and start them"
            f" again, restore a backup, or start {' or '.join(rest)} with -force-new-cluster, which"
            " loses the writes that it has not received"
        )

    def _join(self, remote: RemoteCluster, own_id: int) -> Identity:
        """Return the identity of a member that the cluster knows."""
        members = sorted(
            it._replace(name=self._config.name) if it.id == own_id else it for it in remote.members
        )
        # As long as nobody has published its URLs, the members are those at the beginning. Then
        # each of them can write the first entries by itself, and needs no other for that.
        is_founder = (
            own_id == self._own.id
            and not any(it.client_urls or it.is_learner for it in members)
            and cluster_id(it.id for it in members) == remote.cluster_id
        )
        return Identity(
            own_id,
            remote.cluster_id,
            self._config.name,
            self._config.initial_cluster_token if is_founder else "",
            not is_founder,
            tuple(members),
        )

    # ----------------------------------------------------------------------------- a new cluster

    def _create(self, findings: list[Finding]) -> Identity | str:
        """Create a cluster if no member has data, or return what prevents it."""
        empty = {it.url: it for it in findings if isinstance(it, WithoutData)}
        others = [it for it in self._flags.in_order() if it.peer_urls != self._own.peer_urls]
        found = [next((empty[url] for url in it.peer_urls if url in empty), None) for it in others]
        obstacle = self._find_obstacle(others, found, empty)
        if obstacle:
            self._seen = (), 0.0
            return obstacle
        founder = self._flags.in_order()[0]
        if founder.peer_urls != self._own.peer_urls:
            return f"all members run without data; {founder.name} creates a new cluster"
        members = [self._own]
        for other, page in zip(others, found, strict=True):
            assert page is not None, f"{other.name} was found"
            members.append(page.member._replace(peer_urls=other.peer_urls))
        members.sort()
        ids = tuple(it.id for it in members)
        if ids != self._seen[0]:
            self._seen = ids, time.monotonic()
        if time.monotonic() - self._seen[1] < QUIET_SECONDS:
            return "all members run without data; this one creates a new cluster"
        config = self._config
        return Identity(
            self._own.id,
            cluster_id(ids),
            config.name,
            config.initial_cluster_token,
            False,
            tuple(members),
        )

    def _find_obstacle(
        self,
        others: list[Member],
        found: list[WithoutData | None],
        empty: dict[str, WithoutData],
    ) -> str:
        """Return why there can be no new cluster yet, or "". `empty` has all pages by their URL."""
        for other, page in zip(others, found, strict=True):
            where = f"{other.name} at {','.join(other.peer_urls)}"
            if page is None:
                return (
                    "no cluster answers, and a new one needs all members of -initial-cluster; start"
                    f" {where}, which may have the data"
                )
            if page.flags_id != self._flags.id:
                return (
                    f"{where} was started with another -initial-cluster or -initial-cluster-token;"
                    " write the same on all members"
                )
        if len({self._own.id, *(it.member.id for it in empty.values())}) <= len(others):
            return (
                "two members have the same ID; each one needs a -data-dir of its own, and no copy"
            )
        dialers = {url for it in self._waiting.dialers for url in it.peer_urls}
        dialers |= {url for it in empty.values() for url in it.dialers}
        silent = sorted(dialers - empty.keys() - {*self._own.peer_urls})
        return (
            f"a member with data runs at {' '.join(silent)}, but does not answer" if silent else ""
        )
