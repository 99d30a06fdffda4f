"""Configuration changes: adding, promoting and removing servers (thesis chapter 4).

All functions are pure, so every server computes the same configuration from the same log.

- **A change to one server** takes one step, because every majority before the change overlaps every
  majority after it.
- **A change to several servers** takes two steps (thesis 4.3). The cluster enters a joint
  configuration, in which a decision needs majorities of both the old and the new voters, and then
  leaves that configuration with an empty change.
- **The first change** in a new cluster adds all servers in one step, as there are no old voters.

Invariants of a `Configuration`, which `check` asserts:
  1. Every tuple is sorted and free of duplicates, and its IDs are in 1..2^64-1.
  2. The configuration either has voters or is completely empty.
  3. No learner is also an old or new voter.
  4. Every server in `learners_next` is an old voter but not a new one.
"""

from typing import Final, NamedTuple

import msgpack

from raft.errors import RaftError
from raft.types import Configuration

# The kinds of membership change. A change that is already in effect is a no-op.
ADD_VOTER: Final = 1  # also promotes a learner
ADD_LEARNER: Final = 2  # also demotes a voter
REMOVE: Final = 3

_KINDS: Final = (ADD_VOTER, ADD_LEARNER, REMOVE)
_MAX_ID: Final = 2**64 - 1


class Change(NamedTuple):
    """A membership change that affects one server."""

    kind: int  # ADD_VOTER, ADD_LEARNER or REMOVE
    server_id: int  # >= 1


class ConfigChange(NamedTuple):
    """The content of a CONFIG entry."""

    changes: tuple[Change, ...]  # empty to leave a joint configuration
    context: bytes = b""  # application data, which is opaque to Raft


class ImpossibleChange(RaftError, ValueError):
    """The current configuration does not allow the change. The message says why."""


def majority_of(voters: int) -> int:
    """Return the size of the smallest majority."""
    return voters // 2 + 1


def is_majority(count: int, voters: int) -> bool:
    return count >= majority_of(voters)


def encode_change(change: ConfigChange) -> bytes:
    """Encode a change as msgpack: [[[kind, server ID], ...], context]."""
    encoded: bytes = msgpack.packb(change)
    return encoded


def decode_change(data: bytes) -> ConfigChange:
    """Decode the output of `encode_change`. Raises ValueError for any other input."""
    try:
        decoded: object = msgpack.unpackb(data, use_list=False)
    except (ValueError, TypeError, OverflowError, RecursionError) as error:
        raise ValueError(f"invalid configuration change: {error}") from error
    match decoded:
        case (tuple(pairs), bytes(context)):
            return ConfigChange(tuple(map(_decode_pair, pairs)), context)
        case _:
            raise ValueError("invalid configuration change")


def apply_change(configuration: Configuration, change: ConfigChange) -> Configuration:
    """Return the configuration after `change`. Raises ImpossibleChange if the change is invalid."""
    is_joint = bool(configuration.voters_outgoing)
    if not change.changes:
        if not is_joint:
            raise ImpossibleChange("no joint configuration to leave")
        result = _leave_joint(configuration)
    else:
        if is_joint:
            raise ImpossibleChange("a joint configuration must be left first")
        if len({server_id for _, server_id in change.changes}) < len(change.changes):
            raise ImpossibleChange("the change lists a server twice")
        result = _change_servers(configuration, change)
        if not result.voters:
            raise ImpossibleChange("no voter would be left")
    check(result)
    return result


def check(configuration: Configuration) -> None:
    """Assert the invariants listed in the module docstring."""
    fault = find_fault(configuration)
    assert not fault, f"{fault} in {configuration}"


def find_fault(configuration: Configuration) -> str:
    """Describe the first violated invariant, or return "" if they all hold."""
    for ids in configuration:
        if list(ids) != sorted(set(ids)) or not all(1 <= server_id <= _MAX_ID for server_id in ids):
            return f"ids out of order or range: {ids}"
    voters, outgoing, learners, learners_next = map(set, configuration)
    if not voters and any(configuration):
        return "no voters"
    if learners & (voters | outgoing):
        return "learners that vote"
    if not learners_next <= outgoing - voters:
        return "future learners that are not outgoing voters"
    return ""


def _leave_joint(configuration: Configuration) -> Configuration:
    learners = {*configuration.learners, *configuration.learners_next}
    return Configuration(voters=configuration.voters, learners=tuple(sorted(learners)))


def _change_servers(configuration: Configuration, change: ConfigChange) -> Configuration:
    voters = set(configuration.voters)
    # A cluster's first change is never joint, because `configuration.voters` is still empty.
    outgoing = configuration.voters if len(change.changes) > 1 else ()
    learners = set(configuration.learners)
    learners_next: set[int] = set()
    for kind, server_id in change.changes:
        voters.discard(server_id)
        learners.discard(server_id)
        if kind == ADD_VOTER:
            voters.add(server_id)
        elif kind == ADD_LEARNER:
            # An outgoing voter becomes a learner only when the joint configuration ends.
            (learners_next if server_id in outgoing else learners).add(server_id)
    return Configuration(
        voters=tuple(sorted(voters)),
        voters_outgoing=outgoing,
        learners=tuple(sorted(learners)),
        learners_next=tuple(sorted(learners_next)),
    )


def _decode_pair(pair: object) -> Change:
    match pair:
        # Compare the types exactly, because `isinstance` would accept True as an integer.
        case (kind, server_id) if type(kind) is int and type(server_id) is int:
            if kind in _KINDS and 1 <= server_id <= _MAX_ID:
                return Change(kind, server_id)
            raise ValueError(f"invalid change type or server ID: {pair!r}")
        case _:
            raise ValueError(f"invalid change {pair!r}: expected a change type and a server ID")
