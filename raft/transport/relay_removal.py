"""Finds out whether removing a server would break a relayed link that the quorum depends on."""

from collections.abc import Collection
from typing import Protocol

from raft.membership import is_majority


class Links(Protocol):
    """What one server knows about the links. `Transport` documents the methods."""

    @property
    def relayed_links(self) -> list[tuple[int, int]]: ...

    def is_connected(self, peer_id: int) -> bool: ...

    def relay_to(self, peer_id: int) -> int: ...

    def relay_from(self, peer_id: int) -> int: ...


def find_essential_link(
    links: Links, own_id: int, leaving_id: int, voters: Collection[int]
) -> tuple[int, int] | None:
    """Return the ends of a link that `leaving_id` relays and the other voters need for a quorum.

    A server knows only its own links and those that it relays. If it stays, it must therefore reach
    a quorum itself. If it is the one that leaves, any other voter may. Relays that might take over
    do not count, because nothing has proved that they work in both directions.
    """
    remaining = set(voters) - {leaving_id}
    connected = {voter for voter in remaining if voter == own_id or links.is_connected(voter)}
    if leaving_id == own_id:
        candidates = connected
        relayed = [link for link in links.relayed_links if connected.issuperset(link)]
    else:
        candidates = {own_id}
        relayed = [
            (own_id, voter)
            for voter in sorted(connected)
            if leaving_id in (links.relay_to(voter), links.relay_from(voter))
        ]
    for candidate in candidates:
        lost = {end for link in relayed if candidate in link for end in link} - {candidate}
        if is_majority(len(connected - lost), len(remaining)):
            return None
    return min(relayed, default=None)
