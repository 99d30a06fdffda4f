"""Checks and proposes changes to the list of members."""

from collections.abc import Callable

from pyetcd.base.parsers.urls import Urls
from pyetcd.base.scheduler import Client
from pyetcd.config import Config
from pyetcd.server.apply import Applier
from pyetcd.server.cluster.membership import (
    MAX_REMOVED,
    IdNotFound,
    LastMember,
    Member,
    MembershipError,
    TooManyRemoved,
    member_id,
)
from pyetcd.server.cluster.reconfiguration import check_change, check_relay
from pyetcd.server.commands import (
    AddLearner,
    AddMember,
    Command,
    MemberChange,
    PromoteMember,
    RemoveMember,
    ReplaceMember,
    UpdateMember,
)
from pyetcd.server.interfaces import Peers
from pyetcd.server.requests.proposals import Pending
from pyetcd.server.requests.waiters import Done


class MemberChanges:
    """In every method, `done` receives None or a MembershipError."""

    def __init__(
        self,
        own_id: int,
        config: Config,
        applier: Applier,
        pending: Pending,
        transport: Peers,
        wall_clock: Callable[[], int],
        is_understood: Callable[[Command, Done], bool],
    ) -> None:
        """`is_understood` fails a command that some member is too old for, and returns False."""
        self._own_id = own_id
        self._config = config
        self._applier = applier
        self._pending = pending
        self._transport = transport
        self._wall_clock = wall_clock
        self._is_understood = is_understood

    def add(
        self, peer_urls: Urls, done: Done, client: Client | None = None, *, is_learner: bool = False
    ) -> Member:
        """Add a member with these peer URLs."""
        change = self.addition(peer_urls, is_learner=is_learner)
        self._propose(change, done, client)
        return Member(change.member_id, "", peer_urls, is_learner=is_learner)

    def addition(self, peer_urls: Urls, *, is_learner: bool) -> MemberChange:
        """Return the command that `add` would propose now."""
        added_at = self._wall_clock() // 1_000_000_000
        # Without a salt, a member removed and re-added within one second would get its old ID.
        salt = f"{self._own_id:x} {self._applier.raft_index} "
        new_id = member_id(peer_urls, salt, added_at_seconds=added_at)
        if is_learner:
            return AddLearner(new_id, peer_urls, self._config.max_learners)
        return AddMember(new_id, "", peer_urls)

    def promote(self, member: int, done: Done, client: Client | None = None) -> None:
        """Promote a learner to a voter."""
        self._propose(PromoteMember(member), done, client)

    def remove(self, member: int, done: Done, client: Client | None = None) -> None:
        """Remove a member permanently."""
        members = self._applier.cluster.in_order()
        if [listed.id for listed in members if not listed.is_learner] == [member]:
            done(LastMember(member))
        else:
            self._propose(RemoveMember(member), done, client)

    def replace(self, change: ReplaceMember, done: Done) -> None:
        """Replace a lost member with a learner."""
        self._propose(change, done, None)

    def update(
        self, member: int, peer_urls: Urls, done: Done, client: Client | None = None
    ) -> None:
        """Replace a member's peer URLs, which leaves Raft's configuration as it is."""
        self._pending.propose(UpdateMember(member, peer_urls), done, 0, client=client)

    def _propose(self, change: MemberChange, done: Done, client: Client | None) -> None:
        cluster = self._applier.cluster
        if change.member_id == 0:
            done(IdNotFound(0))  # No member has ID 0, and Raft would reject it as malformed.
            return
        if isinstance(change, (AddMember, AddLearner)) and len(cluster.removed) >= MAX_REMOVED:
            done(TooManyRemoved(change.member_id))
            return
        if not self._is_understood(change, done):
            return
        if (refusal := self.risk_of(change)) is not None:
            done(refusal)
        else:
            self._pending.propose_change(change, done, client)

    def risk_of(self, change: MemberChange) -> MembershipError | None:
        """Return why `--strict-reconfig-check` rejects a change at the moment, if it does."""
        if not self._config.strict_reconfig_check:
            return None
        cluster, transport = self._applier.cluster, self._transport
        peers = {peer for peer in transport.peer_ids if transport.active_since(peer) is not None}
        try:
            check_change(change, cluster.in_order(), peers | {self._own_id})
            check_relay(change, cluster.members, self._own_id, transport)
        except MembershipError as refusal:
            return refusal
        return None
