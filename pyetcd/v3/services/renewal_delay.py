"""Decides how long a lease renewal may wait, so that it shares a log entry with others.

Otherwise, every renewal of a quiet fleet would cost each member a write to its disk. The protocol
does not say whether anyone is waiting for a response, so only clients that are known to renew in
the background are delayed. Rust's client, for example, leaves each renewal to its caller.
"""

from typing import Final

from pyetcd.protocol.renewals import BACKGROUND_METADATA, MAX_DELAY_SECONDS
from pyetcd.v3.services.leader_check import needs_leader
from pyetcd.v3.transport.call import Call

# The time that a lease needs to survive an election, and the part of the rest that it may wait
_RESERVE_SECONDS: Final = 2.0
_DELAY_PART: Final = 0.1
# Background renewals are due after a quarter or a third of the TTL. With a larger part left, a
# program has asked for the renewal, and with a smaller one, the renewal is already overdue.
_LEAST_PART: Final = 0.5
_MOST_PART: Final = 0.8


def is_background(call: Call, *, is_first: bool) -> bool:
    """Return whether nobody waits for a renewal, given whether it is the first on its stream."""
    if call.metadata(BACKGROUND_METADATA) == "true":
        return True
    if is_first:
        return False  # These libraries open a stream for each call of `KeepAliveOnce`.
    # Unlike programs that use gRPC directly, the Go client and jetcd require a leader.
    agent = call.metadata("user-agent")
    return "grpc-node" in agent or (
        needs_leader(call) and ("grpc-go" in agent or "grpc-java" in agent)
    )


def delay_seconds(ttl: int, seconds_left: float) -> float:
    """Return how long a background renewal of a lease may wait."""
    if max(ttl * _LEAST_PART, _RESERVE_SECONDS) <= seconds_left <= ttl * _MOST_PART:
        return min((seconds_left - _RESERVE_SECONDS) * _DELAY_PART, MAX_DELAY_SECONDS)
    return 0.0
