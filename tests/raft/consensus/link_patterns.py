"""Runs bare cores with one bad disk over every pattern of cut links.

    python -m tests.raft.consensus.link_patterns

It covers the directed patterns of three servers and the undirected ones of five, up to symmetry.
"""

import sys
from collections.abc import Iterator
from itertools import combinations, permutations, product
from typing import Final, NamedTuple

from tests.raft.consensus.timed_cluster import ELECTION_TICKS, HUNG, TimedCluster

PROMISED_TICKS: Final = 5 * ELECTION_TICKS


class Case(NamedTuple):
    size: int
    lost: frozenset[tuple[int, int]]  # directed
    bad_server: int  # 1 is the leader
    is_full: bool  # otherwise, the disk is hung

    def neighbours(self, server: int) -> set[int]:
        """Return `server` and the servers with which it exchanges messages."""
        others = range(1, self.size + 1)
        return {other for other in others if not {(server, other), (other, server)} & self.lost}

    @property
    def keeps_quorum(self) -> bool:
        return 2 * len(self.neighbours(1)) > self.size

    @property
    def can_commit(self) -> bool:
        """Whether the leader, or a successor with its log, reaches a quorum of working disks."""
        servers = (self.neighbours(1) - {self.bad_server}) | {1}
        return any(
            2 * len(self.neighbours(server) - {self.bad_server}) > self.size for server in servers
        )


def cases() -> Iterator[Case]:
    """Yield the cases in which the leader hears a quorum, and so would stay in office."""
    directed = list(permutations((1, 2, 3), 2))
    patterns = [
        (3, frozenset(lost)) for count in range(7) for lost in combinations(directed, count)
    ]
    seen: set[frozenset[tuple[int, int]]] = set()
    for count in range(11):
        for cut in combinations(combinations(range(1, 6), 2), count):
            lost = frozenset([*cut, *((second, first) for first, second in cut)])
            if lost not in seen:
                patterns.append((5, lost))
                for others in permutations((3, 4, 5)):
                    name = (0, 1, 2, *others)
                    seen.add(frozenset((name[first], name[second]) for first, second in lost))
    for (size, lost), bad_server, is_full in product(patterns, (1, 2), (False, True)):
        case = Case(size, lost, bad_server, is_full)
        if case.keeps_quorum:
            yield case


def check(case: Case, seed: int = 0) -> None:
    """Assert that writes resume under a stable leader, or else that reads still work."""
    cluster = TimedCluster(case.size, seed)
    first_term = cluster.term
    cluster.lost |= case.lost
    if case.is_full:
        cluster.fill(case.bad_server)
    else:
        cluster.slow_down(case.bad_server, HUNG)
    has_committed = cluster.ticks_until_commit(PROMISED_TICKS) < PROMISED_TICKS
    assert has_committed or not case.can_commit, f"no commit in {case}"
    cluster.run(PROMISED_TICKS)
    assert cluster.term <= first_term + 1, f"more than one election in {case}"
    (leader,) = cluster.leaders
    assert cluster.can_read(leader), f"no reads in {case}"
    if has_committed:
        assert cluster.ticks_until_commit(2) < 2, f"writes stop again in {case}"


if __name__ == "__main__":
    every_case = list(cases())
    for number, case in enumerate(every_case):
        check(case, number)
    writable = sum(case.can_commit for case in every_case)
    sys.stdout.write(f"{len(every_case)} cases passed, of which {writable} are writable\n")
