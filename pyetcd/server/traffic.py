"""Peer traffic statistics for `/v2/stats/self` and `/v2/stats/leader`.

Counting runs for every message and must be cheap, so derived figures are only computed on request.
Callers pass in the time, in seconds on a monotonic clock.
"""

import math
from collections import deque
from dataclasses import dataclass, field
from typing import Final

from pyetcd.base.system import real_time as time
from raft import Append, Durations, Envelope, Transport

# How many recent messages a rate is computed from, as in etcd
RATE_MESSAGES: Final = 200
# The rate drops to 0 after a peer has been silent for this long.
RATE_SECONDS: Final = 1.0
# The placeholder that etcd reports as the minimum latency until the first measurement
NO_MINIMUM: Final = float(1 << 63)


class Traffic:
    """Counters of the Append messages that a member sends and receives."""

    __slots__ = ("latencies", "received", "received_rate", "sent", "sent_rate")

    def __init__(self) -> None:
        self.received = 0
        self.sent = 0
        self.received_rate = Rate()
        self.sent_rate = Rate()
        # Replication latency, by follower ID
        self.latencies: dict[int, Latency] = {}

    def on_append_received(self, size_bytes: int, now: float) -> None:
        self.received += 1
        self.received_rate.add(size_bytes, now)

    def on_append_sent(self, follower: int, last_index: int, size_bytes: int, now: float) -> None:
        """Count an Append sent to a follower. `last_index` is 0 if the Append is empty."""
        self.sent += 1
        self.sent_rate.add(size_bytes, now)
        latency = self.latencies.get(follower)
        if latency is None:
            latency = self.latencies[follower] = Latency()
        if latency.timed_index == 0:
            latency.timed_index = last_index
            latency.timed_since = now

    def on_append_acknowledged(self, follower: int, match_index: int, now: float) -> None:
        """Measure the latency, if this acknowledges the Append that is being timed."""
        latency = self.latencies.get(follower)
        if latency is not None and 0 < latency.timed_index <= match_index:
            latency.timed_index = 0
            latency.add((now - latency.timed_since) * 1000)

    def on_leadership_changed(self) -> None:
        """Stop timing in-flight Appends, as their responses may be lost or from another term."""
        for latency in self.latencies.values():
            latency.timed_index = 0


class Rate:
    """Message and byte rates, computed over the most recent messages."""

    __slots__ = ("_bytes", "_marks")

    def __init__(self) -> None:
        self._bytes = 0
        # The time of each message, and the cumulative byte count at that time
        self._marks: deque[tuple[float, int]] = deque(maxlen=RATE_MESSAGES)

    def add(self, size_bytes: int, now: float) -> None:
        self._bytes += size_bytes
        self._marks.append((now, self._bytes))

    def per_second(self, now: float) -> tuple[float, float]:
        """Return messages and bytes per second; 0 after RATE_SECONDS without a message."""
        if len(self._marks) < 2:
            return 0.0, 0.0
        first, first_bytes = self._marks[0]
        last, last_bytes = self._marks[-1]
        if now - last > RATE_SECONDS or last <= first:
            return 0.0, 0.0
        seconds = last - first
        return (len(self._marks) - 1) / seconds, (last_bytes - first_bytes) / seconds


@dataclass(slots=True, eq=False, repr=False)
class Latency:
    """The time from sending an Append to a follower until its acknowledgement, in milliseconds.

    Only one Append is timed at a time.
    """

    current: float = 0.0
    average: float = 0.0
    minimum: float = NO_MINIMUM
    maximum: float = 0.0
    # The last index of the Append that is being timed, or 0
    timed_index: int = 0
    timed_since: float = 0.0
    # A histogram of all measurements, for metrics
    durations: Durations = field(default_factory=Durations)
    _count: int = 0
    # The sum of squared deviations from the mean (Welford's algorithm, for numerical stability)
    _spread: float = 0.0

    def add(self, milliseconds: float) -> None:
        self._count += 1
        self.durations.add(milliseconds / 1000)
        self.current = milliseconds
        self.minimum = min(self.minimum, milliseconds)
        self.maximum = max(self.maximum, milliseconds)
        distance = milliseconds - self.average
        self.average += distance / self._count
        self._spread += distance * (milliseconds - self.average)

    @property
    def standard_deviation(self) -> float:
        return math.sqrt(self._spread / self._count) if self._count else 0.0


class CountedTransport:
    """A `raft.Transport` that counts outgoing Appends. The server counts incoming ones."""

    def __init__(self, transport: Transport, traffic: Traffic) -> None:
        self._send = transport.send
        self._traffic = traffic

    def send(self, envelopes: list[Envelope]) -> None:
        self._send(envelopes)
        for envelope in envelopes:
            message = envelope.message
            if isinstance(message, Append):
                entries = message.entries
                last_index = entries[-1].index if entries else 0
                size_bytes = sum([len(entry.data) for entry in entries])
                now = time.monotonic()
                self._traffic.on_append_sent(envelope.recipient, last_index, size_bytes, now)
