"""A membership change is repeated until it shows, and a removal never costs the quorum."""

from collections.abc import Callable, Iterator
from contextlib import nullcontext
from dataclasses import replace
from itertools import product

import pytest

from pyetcd.client import ClientError
from pyetcd.client.v3.admin import Member
from pyetcd.deployment import InitError
from pyetcd.deployment.apply import membership
from pyetcd.deployment.apply.cluster import Probe, View
from pyetcd.deployment.machines import Machine

MACHINES = [Machine(name, f"{name}.test") for name in "abcde"]
A, B, C, D, _ = MEMBERS = [
    Member(number, machine.name, (machine.url(2380),), (), False)
    for number, machine in enumerate(MACHINES, 1)
]
URLS = (*B.peer_urls, "https://new.test:2380")
# Each change, and what it makes of the members A, B and C
CHANGES = {
    "add d": (
        lambda cluster: membership.add(cluster, MACHINES[3]),
        [A, B, C, replace(D, name="", is_learner=True)],
    ),
    "remove b": (lambda cluster: membership.remove(cluster, MACHINES[1]), [A, C]),
    "change the address of b": (
        lambda cluster: membership.set_urls(cluster, MACHINES[1], URLS),
        [A, replace(B, peer_urls=URLS), C],
    ),
}


class ScriptedCluster:
    """A cluster with its monitor and client. Each poll finds it in the next of its `phases`."""

    def __init__(self, members: list[Member], phases=("working",) * 2, behind=()) -> None:
        self.cluster, self.members = self, members
        self._phases, self._behind, self._phase = phases, behind, ""

    def views(self, _seconds: float, _awaited: str) -> Iterator[View]:
        for phase in self._phases:
            self._phase, members = phase, tuple(self.members)
            unready = members if phase == "no quorum" else self._behind
            probes = (
                Probe("", member.id, 1, 1, member not in unready, members) for member in members
            )
            yield View(tuple(probes))

    def change(self, view: View, call: Callable[[ScriptedCluster], object]) -> None:
        assert view.is_serving
        if self._phase in ("working", "response lost"):
            call(self)
        if self._phase in ("refused", "response lost"):
            raise ClientError(self._phase)

    def member_add(self, url: str, *, is_learner: bool = False) -> None:
        self.members = [*self.members, Member(len(self.members) + 1, "", (url,), (), is_learner)]

    def member_remove(self, member_id: int) -> None:
        self.members = [member for member in self.members if member.id != member_id]

    def member_update(self, member_id: int, urls: tuple[str, ...]) -> None:
        self.members = [
            replace(member, peer_urls=urls) if member.id == member_id else member
            for member in self.members
        ]


@pytest.mark.parametrize("purpose", CHANGES)
def test_a_change_is_made_once_and_succeeds_only_when_a_quorum_shows_it(purpose: str) -> None:
    change, changed = CHANGES[purpose]
    for phases in product(("working", "no quorum", "refused", "response lost", "undone"), repeat=3):
        is_made, is_seen, reason = False, False, "no quorum"
        for phase in phases:
            is_seen |= is_made and phase != "no quorum"
            is_made |= phase in ("working", "response lost")
            reason = phase if phase in ("refused", "response lost") else reason
        cluster = ScriptedCluster([A, B, C], phases)
        failure = pytest.raises(InitError, match=f"cannot {purpose}: .*{reason}")
        with nullcontext() if is_seen else failure:
            change(cluster)
        assert cluster.members == (changed if is_made else [A, B, C]), phases


@pytest.mark.sampled
@pytest.mark.parametrize("size", range(1, 6))
def test_a_member_is_removed_only_if_most_of_the_remaining_voters_are_ready(size: int) -> None:
    for *others, own in product(("ready", "behind", "learner"), repeat=size):
        states = {
            replace(member, is_learner=state == "learner"): state
            for member, state in zip(MEMBERS, [*others, own], strict=False)
        }
        behind = [member for member, state in states.items() if state != "ready"]
        cluster = ScriptedCluster([*states], behind=behind)
        is_safe = others.count("ready") > others.count("behind")
        with nullcontext() if is_safe else pytest.raises(InitError, match=r"too few|no quorum"):
            membership.remove(cluster, MACHINES[size - 1])
        assert cluster.members == ([*states][:-1] if is_safe else [*states])


def test_a_member_that_has_left_gets_no_new_address() -> None:
    with pytest.raises(InitError, match="b has just left the cluster"):
        membership.set_urls(ScriptedCluster([A, C]), MACHINES[1], URLS)
