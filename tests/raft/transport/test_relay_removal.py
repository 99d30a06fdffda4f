"""Which removals `find_essential_link` prevents, for every pattern of broken links."""

from dataclasses import dataclass
from itertools import combinations

import pytest

from raft.transport.relay_removal import find_essential_link

# The server that is removed. It has a direct link to every running server.
RELAY = 1


@dataclass
class View:
    """One server's knowledge of a cluster in which `RELAY` relays all broken links."""

    own_id: int
    running: range
    broken: tuple[tuple[int, int], ...]

    @property
    def relayed_links(self) -> list[tuple[int, int]]:
        return list(self.broken) if self.own_id == RELAY else []

    def is_connected(self, peer_id: int) -> bool:
        return peer_id in self.running and peer_id != self.own_id

    def relay_to(self, peer_id: int) -> int:
        return RELAY if (self.own_id, peer_id) in self.broken else 0

    def relay_from(self, peer_id: int) -> int:
        return RELAY if (peer_id, self.own_id) in self.broken else 0

    def reaches_quorum_directly(self, voters: range) -> bool:
        reached = [
            voter
            for voter in self.running
            if voter != RELAY and not self.relay_to(voter) and not self.relay_from(voter)
        ]
        return 2 * len(reached) > len(set(voters) - {RELAY})


@pytest.mark.parametrize("is_learner", [False, True])
@pytest.mark.parametrize(("size", "down"), [(3, 0), (4, 0), (4, 1), (5, 0), (5, 1)])
def test_relay_may_leave_only_if_a_voter_reaches_a_quorum_without_it(
    size: int, down: int, is_learner: bool
) -> None:
    voters, running = range(1 + is_learner, size + 1), range(1, size + 1 - down)
    pairs = list(combinations(running[1:], 2))
    for count in range(len(pairs) + 1):
        for broken in combinations(pairs, count):
            views = {server_id: View(server_id, running, broken) for server_id in running}
            leaders = {
                voter for voter in running[1:] if views[voter].reaches_quorum_directly(voters)
            }
            for own_id, view in views.items():
                is_safe = bool(leaders) if own_id == RELAY else own_id in leaders
                link = find_essential_link(view, own_id, RELAY, voters)
                assert (link is None) == is_safe, view
                assert link is None or tuple(sorted(link)) in broken


def test_stopped_voters_are_not_blamed_on_the_relay() -> None:
    """The tunnel to a server can outlast that server."""
    for own_id in (RELAY, 2):
        view = View(own_id, running=range(1, 3), broken=((2, 3),))
        assert find_essential_link(view, own_id, RELAY, [2, 3]) is None
