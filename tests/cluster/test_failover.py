"""The measurement of failovers ends leaders, and notices lost writes."""

import random
import select
import subprocess
import time
from pathlib import Path

import pytest

from scripts.bench.failover import WAYS, check, run
from scripts.harness.bad_disk import (
    HAS_STRACE,
    HUNG_SECONDS,
    delayed_flushes,
    full_disk,
    stalled_disk,
)
from scripts.harness.processes import COMMAND, OTHER_SERVER, Cluster

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(OTHER_SERVER, reason="uses the v3 API"),
]

# The others wait so long for a leader that hangs. `run` fails if the writes wait that long too.
# It must stay well below START_SECONDS, because a starting member can wait for it as well.
ELECTION_SECONDS = 10


def test_killed_leader_is_replaced_before_an_election_timeout() -> None:
    (way,) = (candidate for candidate in WAYS if candidate.name == "kill -9")
    way = way._replace(flags=("-election-timeout", str(ELECTION_SECONDS * 1000)))
    results = list(run(way, COMMAND, 2, random.Random(1), ELECTION_SECONDS))
    assert [len(result.catch_ups) for result in results] == [1, 1]
    assert all(result.seconds_without_writes > 0 for result in results)


@pytest.mark.skipif(not HAS_STRACE, reason="needs strace")
def test_delayed_flushes_delay_writes_only_inside_the_context(tmp_path: Path) -> None:
    with Cluster(tmp_path, size=1) as cluster:
        (member,) = cluster.members
        with delayed_flushes(member.process.pid, 0.3):
            began = time.monotonic()
            member.put("key", "slow")
            assert time.monotonic() - began > 0.3
        with delayed_flushes(member.process.pid, HUNG_SECONDS):
            pass
        assert member.put("key", "fast").status == 200


@pytest.mark.skipif(not HAS_STRACE, reason="needs strace")
def test_bad_disk_affects_a_log_file_but_not_a_pipe(tmp_path: Path) -> None:
    script = "echo ready; while read line; do echo writing; echo $line >&2; echo $?; done"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
    with (
        (tmp_path / "log").open("w") as log,
        subprocess.Popen(["sh", "-c", script], stderr=log, **pipes) as logger,
    ):
        assert logger.stdout.readline() == b"ready\n"
        with stalled_disk(logger.pid, tmp_path):
            logger.stdin.write(b"late\n")
            assert logger.stdout.readline() == b"writing\n"
            assert select.select([logger.stdout], [], [], 0.3) == ([], [], [])
        assert logger.stdout.readline() == b"0\n"
        with full_disk(logger.pid, tmp_path):
            logger.stdin.write(b"lost\n")
            assert logger.stdout.readline() == b"writing\n"
            assert logger.stdout.readline() == b"1\n"
    assert (tmp_path / "log").read_text() == "late\n"


def test_lost_write_is_noticed(tmp_path: Path) -> None:
    lost = pytest.raises(AssertionError, match="infra0 has lost 1 writes")
    with Cluster(tmp_path, size=1) as cluster, lost:
        check(cluster, ["prefix/1/1"], "prefix")
