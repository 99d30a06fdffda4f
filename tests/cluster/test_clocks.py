"""TTLs do not depend on the wall clocks of the members."""

import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from scripts.harness.faketime import LIBFAKETIME, changeable_clock, shifted_clock
from scripts.harness.processes import OTHER_SERVER, Cluster, Member, wait_for
from tests.cluster.clocks import Clocks

TTL_SECONDS = 2
# The time until libfaketime reads a changed clock.
SET_SECONDS = 1.2

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(OTHER_SERVER, reason="pyetcd's own clock"),
    pytest.mark.skipif(not LIBFAKETIME, reason="needs libfaketime"),
]


class Lease:
    """A key with a TTL."""

    def __init__(self, member: Member, key: str) -> None:
        self.key = key
        self.asked = time.monotonic()
        answer = member.put(key, "v", ttl=TTL_SECONDS)
        assert answer.status == 201, answer
        waited = time.monotonic() - self.asked
        assert TTL_SECONDS - waited <= answer.json()["node"]["ttl"] <= TTL_SECONDS

    def check(self, member: Member) -> None:
        """Wait until the key has expired, and check that it has not expired early."""
        wait_for(lambda: self.is_gone(member), 60, f"{self.key} to expire")
        lived = time.monotonic() - self.asked
        assert lived >= TTL_SECONDS

    def is_gone(self, member: Member) -> bool:
        return member.get(self.key, quorum="true").status == 404


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[tuple[Cluster, Clocks]]:
    cluster = Cluster(tmp_path)
    clocks = Clocks(cluster, tmp_path)
    with cluster:
        yield cluster, clocks


@pytest.mark.parametrize("how", ["-3600", "+3600"])
def test_changed_clocks_change_no_ttl(cluster: tuple[Cluster, Clocks], how: str) -> None:
    members, clocks = cluster
    leader, (follower, other) = members.leader(), members.followers()
    clocks.set(leader, how)
    clocks.set(follower, f"{-int(how):+}")
    # The clocks change while the first keys live. Then one member restarts with its wrong clock.
    for turn in range(2):
        members.start()
        leases = [Lease(member, f"{member.name}/{turn}") for member in (leader, follower)]
        for lease in leases:
            lease.check(other)
        follower.kill()


def test_wrong_clock_of_a_new_leader_changes_no_ttl(
    cluster: tuple[Cluster, Clocks],
) -> None:
    members, clocks = cluster
    leader, (first, second) = members.leader(), members.followers()
    for member in (first, second):
        clocks.set(member, "+3600")
    time.sleep(SET_SECONDS)
    lease = Lease(first, "lease")
    leader.kill()
    lease.check(members.leader())


def test_wrong_clock_leaves_the_times_of_files_alone(tmp_path: Path) -> None:
    """Otherwise, members compile all their modules again, which can exceed the time for a start."""
    offset = tmp_path / "clock"
    offset.write_text("+3600\n")
    program = "import os, sys, time; print(time.time_ns(), os.stat(sys.argv[1]).st_mtime_ns)"
    for variables in (shifted_clock("+3600"), changeable_clock(offset)):
        printed = subprocess.check_output([sys.executable, "-Bc", program, offset], env=variables)
        now, modified = map(int, printed.split())
        assert now > time.time_ns() + 3000 * 10**9
        assert modified == offset.stat().st_mtime_ns
