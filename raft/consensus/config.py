"""Settings for the consensus core."""

from dataclasses import dataclass
from math import inf


@dataclass(slots=True)
class CoreConfig:
    """The settings of one server. Raises ValueError if they are inconsistent.

    Times are in ticks, and sizes are in bytes. All servers in a cluster should use the same values.

    For example, with a tick of 100 ms, 10 election ticks and 1 heartbeat tick, heartbeats are sent
    every 100 ms, and an election starts 1 to 2 seconds after the leader fails.
    """

    server_id: int

    # A follower starts an election if it has not heard from the leader for this many ticks. The
    # actual timeout is randomized, up to twice this value, so that followers rarely start together.
    # Lower values speed up failover, but if the timeout drops below the network latency,
    # healthy leaders are deposed and writes stall during each election.
    election_ticks: int

    # The leader's heartbeat interval, which must be less than election_ticks. Use about a tenth of
    # election_ticks, so that a few lost heartbeats do not trigger an election.
    heartbeat_ticks: int

    # The interval, in seconds, at which the program calls `Core.tick`.
    tick_seconds: float = 0.1

    # The maximum size of the entries in one message. Larger messages let a follower catch up
    # faster, but delay the heartbeats behind them. A single entry above the limit is still sent.
    max_append_bytes: int = 1 << 20

    # Limits on the unacknowledged data in flight to one follower. Higher values keep a distant
    # follower busy, but spend more memory and bandwidth on an unresponsive one. Higher values also
    # block the event loop for longer when a follower reconnects and is sent this much data at once.
    max_inflight_messages: int = 256
    max_inflight_bytes: int = 4 << 20

    # The limit on the total size of uncommitted entries. The leader rejects proposals that would
    # exceed it, so that memory use stays bounded while no quorum is reachable.
    max_uncommitted_bytes: int = 64 << 20

    # The maximum size of the entries applied in one batch. The event loop is blocked for the whole
    # batch, unless the state machine stops early.
    max_apply_bytes: int = 1 << 20

    # Hold a pre-vote before incrementing the term (thesis 9.6). Without this, a partitioned server
    # forces an election when it reconnects, and an election fails if a voter that it needs takes
    # longer than the election timeout to write its vote.
    pre_vote: bool = True

    # If true, a leader steps down when no quorum responds for election_ticks, and servers that have
    # recently heard from a leader ignore candidates (thesis 6.2, 4.2.3). Without this, clients can
    # get stuck on a partitioned leader, and a removed server can force elections.
    check_quorum: bool = True

    # Probe an idle disk once per second with a write that stores nothing. Without this, a hung disk
    # goes unnoticed until there are entries to write, or until `Core.probe_disks` is called.
    probe_disk: bool = False

    # How long cluster time stands still after an election. Clients that know only the failed leader
    # get this much longer to renew their leases, but so do clients that have crashed.
    election_pause_seconds: float = 0.0

    def ticks_in(self, seconds: float) -> int:
        """Convert a duration to the nearest whole number of ticks, with a minimum of one."""
        return max(1, round(seconds / self.tick_seconds))

    @property
    def election_nanoseconds(self) -> int:
        """The minimum election timeout, in nanoseconds."""
        return round(self.election_ticks * self.tick_seconds * 1e9)

    def __post_init__(self) -> None:
        positive = ("server_id", "heartbeat_ticks", "max_append_bytes", "max_inflight_messages")
        for name in (*positive, "max_apply_bytes"):
            if getattr(self, name) < 1:
                raise ValueError(f"{name} must be at least 1, not {getattr(self, name)}")
        if not 0 <= self.election_pause_seconds < inf:
            raise ValueError(
                "election_pause_seconds must be finite and at least 0, "
                f"not {self.election_pause_seconds}"
            )
        if self.election_ticks <= self.heartbeat_ticks:
            raise ValueError(
                f"election_ticks {self.election_ticks} must exceed "
                f"heartbeat_ticks {self.heartbeat_ticks}"
            )
        for name in ("max_inflight_bytes", "max_uncommitted_bytes"):
            if getattr(self, name) < self.max_append_bytes:
                raise ValueError(
                    f"{name} {getattr(self, name)} is below max_append_bytes "
                    f"{self.max_append_bytes}"
                )
