"""Detects that a follower cannot keep up with its leader, so that its clients can fail over.

The leader's messages do not reveal this: on a slow link, they all arrive equally late, so the
follower seems to have every entry that they mention. A follower therefore times a linearizable read
once per second. That read completes when everything committed before it has been applied here, so
it measures the link, the disk, the speed of applying and the wait for a snapshot alike. Leaders of
all releases respond to it.
"""

import logging
from contextlib import suppress
from typing import Final

from pyetcd.server.interfaces import RaftNode
from raft import Stopped

log = logging.getLogger(__name__)

# Time is counted in checks, one per second, so that a pause of this process is not taken for lag.
CHECK_SECONDS: Final = 1
# How long a read may take, plus the election timeout after which a lost request is repeated. The
# sum is just below the request timeout, so a member is only behind if its requests are failing.
LIMIT_SECONDS: Final = 5
# If this much is on its way to the leader, the read is waiting behind a burst of forwarded writes,
# which says nothing about how current this member is.
BURST_BYTES: Final = 256 * 1024
# A member recovers once its reads have taken less than half of the limit for this long.
RECOVERY_SECONDS: Final = 5
# A member that is elected again this soon after it resigned remains the leader, because the others
# are evidently behind too.
RESIGNATION_SECONDS: Final = 15


class LagCheck:
    """Decides whether this member is behind.

    Invariants:
      1. Only a follower can fall behind. If it is elected before it has caught up, it resigns.
      2. At most one read is pending.
    """

    def __init__(self, member_id: int, node: RaftNode, election_seconds: float) -> None:
        self.is_behind = False
        # Leaders know what their followers have stored, but not what they have applied, so any
        # election or handover can choose a member that is behind.
        self.must_resign = False
        self._member_id = member_id
        self._node = node
        self._limit_seconds = LIMIT_SECONDS + election_seconds
        self._is_reading = False
        # How long the pending read has waited, not counting delays that have another cause
        self._waited_seconds = 0
        # How long all reads have been fast enough for a recovery
        self._prompt_seconds = 0
        self._seconds_since_resignation = RESIGNATION_SECONDS

    @property
    def problem(self) -> str:
        """The explanation for operators while this member is behind."""
        return (
            f"member {self._member_id:x} cannot keep up with the leader: its lag exceeds"
            f" {self._limit_seconds:g} s; check its disk, its CPU and its network"
        )

    def check(self, *, has_leader: bool, upload_bytes: int) -> None:
        """Advance by `CHECK_SECONDS`.

        `has_leader` is whether a leader is reachable, and `upload_bytes` is how much of what this
        member has sent to it is still on the way.
        """
        core = self._node.core
        self._seconds_since_resignation += CHECK_SECONDS
        if not has_leader or (core.leader == self._member_id and not self.is_behind):
            return
        if not self._is_reading:
            self._prompt_seconds += CHECK_SECONDS
            if self._prompt_seconds > RECOVERY_SECONDS:
                self._recover()
            self._is_reading, self._waited_seconds = True, 0
            with suppress(Stopped):
                self._node.read_index(self._on_read)
        # A leader that cannot commit may be unable to confirm reads, for all of its followers.
        elif core.is_far_behind or (core.leader_can_commit and upload_bytes < BURST_BYTES):
            self._waited_seconds += CHECK_SECONDS
            self._prompt_seconds += CHECK_SECONDS
            if self._waited_seconds >= self._limit_seconds / 2:
                self._prompt_seconds = 0
            if self._waited_seconds >= self._limit_seconds and not self.is_behind:
                self.is_behind = True
                log.warning("%s. It rejects requests so that clients fail over", self.problem)

    def on_leading(self) -> None:
        self._waited_seconds = 0
        self.must_resign = self.is_behind and self._seconds_since_resignation > RESIGNATION_SECONDS

    def on_resigned(self) -> None:
        self.must_resign, self._seconds_since_resignation = False, 0

    def _on_read(self) -> None:
        self._is_reading = False

    def _recover(self) -> None:
        if self.is_behind:
            self.is_behind = self.must_resign = False
            log.info("member %x has caught up, and serves clients again", self._member_id)
