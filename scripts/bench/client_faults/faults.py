"""The faults. Each function injects one for some seconds, and then repairs it."""

import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Final, NamedTuple

from scripts.bench.client_faults.testbed import Testbed
from scripts.harness.bad_disk import delayed_flushes, full_disk, stalled_disk

SLOW_FLUSH_SECONDS: Final = 0.7
# Between a member's return and the next step of a rolling restart
SETTLE_SECONDS: Final = 2.0
# Until a member that a full disk has stopped is back, once there is space again
RESTART_SECONDS: Final = 2.0


def kill(testbed: Testbed, seconds: float, count: int) -> None:
    victims = testbed.members[:count]
    # The leader comes last, so that no election fits in between.
    for member in reversed(victims):
        member.kill()
    testbed.bring_back(victims, seconds)


def restart_in_turn(testbed: Testbed, seconds: float) -> None:
    for position, member in enumerate(testbed.members):
        if position:
            time.sleep(SETTLE_SECONDS)
        member.terminate()
        testbed.bring_back([member], seconds)
        testbed.call(member, "kv/range", key="AA==")


def start_cold(testbed: Testbed, seconds: float) -> None:
    """Kill all members, and bring one of them back long before the others."""
    for member in reversed(testbed.members):
        member.kill()
    testbed.members[0].start()
    testbed.bring_back(testbed.members[1:], seconds)


def freeze(testbed: Testbed, seconds: float, count: int) -> None:
    victims = testbed.members[:count]
    for member in victims:
        member.stop()
    time.sleep(seconds)
    for member in victims:
        member.cont()


def cut(testbed: Testbed, seconds: float, member: int, peers: list[int]) -> None:
    testbed.cut(testbed.members[member], [testbed.members[peer] for peer in peers])
    time.sleep(seconds)
    testbed.network.heal()


def stall_disks(testbed: Testbed, seconds: float) -> None:
    with ExitStack() as stack:
        for member in testbed.members:
            stack.enter_context(stalled_disk(member.process.pid, member.directory))
        time.sleep(seconds)


def slow_down_disk(testbed: Testbed, seconds: float) -> None:
    with delayed_flushes(testbed.members[0].process.pid, SLOW_FLUSH_SECONDS):
        time.sleep(seconds)


def fill_disk(testbed: Testbed, seconds: float) -> None:
    leader = testbed.members[0]
    with full_disk(leader.process.pid, leader.data_dir):
        time.sleep(seconds)
    if not leader.running:
        testbed.bring_back([leader], RESTART_SECONDS)


class Fault(NamedTuple):
    """A row of the table."""

    title: str
    seconds: float
    inject: Callable[[Testbed, float], None]

    @property
    def name(self) -> str:
        return f"{self.title}, {self.seconds} s"


FAULTS: Final = (
    Fault("leader killed", 3, partial(kill, count=1)),
    Fault("leader frozen", 8, partial(freeze, count=1)),
    # Long enough for the member to notice, and for Patroni to retry for ten seconds after that
    Fault("leader cut off", 18, partial(cut, member=0, peers=[1, 2])),
    Fault("follower cut off", 18, partial(cut, member=1, peers=[0, 2])),
    Fault("rolling restart", 2, restart_in_turn),
    Fault("quorum lost", 5, partial(kill, count=2)),
    # Just short of the time after which etcd closes the streams that require a leader
    Fault("quorum frozen", 3.5, partial(freeze, count=2)),
    Fault("staggered cold start", 8, start_cold),
    Fault("cut link", 12, partial(cut, member=0, peers=[1])),
    # Long enough for a write to time out and be logged, and for a lease to expire after that
    Fault("all disks stall", 20, stall_disks),
    Fault("leader's disk slow", 8, slow_down_disk),
    Fault("leader's disk full", 3, fill_disk),
)
