"""The settings of one server."""

from dataclasses import dataclass


@dataclass(slots=True)
class CoreConfig:
    """The settings of one server. Raises ValueError if they are inconsistent.

    Times are in ticks, and sizes are in bytes. All servers in a cluster should use the same values.

    For example, with a tick of 100 ms, 10 election ticks and 1 heartbeat tick, the leader sends a
    heartbeat every 100 ms, and another server starts an election 1 to 2 seconds after it fails.
    """

    server_id: int

    # A follower starts an election if it has not heard from the leader for this many ticks. The
    # exact time is random, up to twice as long, so that two followers rarely start at the same
    # time. Lower values replace a failed leader sooner. But if they are lower than the delays of
    # the network and of the disks, healthy leaders are replaced, and writes wait for each election.
    election_ticks: int

    # The number of ticks between two heartbeats of the leader. It must be less than election_ticks,
    # and a tenth of it is a good value, so that a few lost heartbeats cause no election.
    heartbeat_ticks: int

    # The interval, in seconds, at which the program calls `Core.tick`.
    tick_seconds: float = 0.1

    # The size of the entries in one message. Larger messages copy a long log to a follower faster,
    # but they delay the heartbeats behind them. A single larger entry is still sent.
    max_append_bytes: int = 1 << 20

    # How much the leader sends to a follower before it waits for acknowledgements. Higher values
    # keep a distant follower busy, but use more memory and network when it does not answer. Nothing
    # else happens on the event loop while all of it is sent to a follower that returns.
    max_inflight_messages: int = 256
    max_inflight_bytes: int = 4 << 20

    # The leader rejects new proposals while the uncommitted entries would exceed this size. This
    # limits its memory while it cannot reach a majority.
    max_uncommitted_bytes: int = 64 << 20

    # The size of the entries that the state machine applies at once. Nothing else happens on the
    # event loop during that time, unless the state machine stops earlier.
    max_apply_bytes: int = 1 << 20

    # Ask for votes without a new term first (thesis 9.6). Without this, a server that was
    # disconnected forces an election when it returns.
    pre_vote: bool = True

    # A leader steps down if no majority answers for election_ticks, and servers that hear a leader
    # ignore candidates (thesis 6.2, 4.2.3). Without this, clients can wait for a disconnected
    # leader, and a removed server can force elections.
    check_quorum: bool = True

    # Test an idle disk once per second, with a write that stores nothing. Without this, a disk that
    # hangs is only noticed once there are entries to write.
    probe_disk: bool = False

    def ticks_in(self, seconds: float) -> int:
        """Return the number of ticks that is closest to a duration, but at least one."""
        return max(1, round(seconds / self.tick_seconds))

    @property
    def election_nanoseconds(self) -> int:
        """The shortest election timeout."""
        return round(self.election_ticks * self.tick_seconds * 1e9)

    def __post_init__(self) -> None:
        positive = ("server_id", "heartbeat_ticks", "max_append_bytes", "max_inflight_messages")
        for name in (*positive, "max_apply_bytes"):
            if getattr(self, name) < 1:
                raise ValueError(f"{name} must be at least 1, not {getattr(self, name)}")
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
