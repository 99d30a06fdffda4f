"""Acknowledged writes are on disk, and a slow disk delays only writes."""

import re
import shutil
import statistics
import sys
import time
from pathlib import Path

import pytest

from scripts.harness.load import Load
from scripts.harness.processes import IMPORT_PATH, OTHER_SERVER, REQUEST_SECONDS, Cluster

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(OTHER_SERVER, reason="checks the system calls of pyetcd"),
]

WRITES = 20
# Far more than a busy machine adds to a read.
SLOW_DISK_SECONDS = 0.1


# A successful durable write in the output of strace.
DURABLE_WRITE = r"RWF_DSYNC\) = \d+|pwritev2 resumed>.*\) = \d+|fdatasync.*= 0"


@pytest.mark.skipif(shutil.which("strace") is None, reason="needs strace")
def test_write_is_on_disk_before_it_is_acknowledged(tmp_path: Path) -> None:
    with Cluster(tmp_path, size=1) as cluster:
        member = cluster.members[0]
        member.terminate()
        trace = tmp_path / "trace"
        calls = "trace=pwritev2,fdatasync,write,writev,sendto,sendmsg"
        member.command = [
            "strace",
            "-D",
            "-f",
            "-s",
            "16",
            "-e",
            calls,
            "-o",
            str(trace),
            *member.command,
        ]
        member.start()
        member.wait_serving()
        for number in range(WRITES):
            member.put(f"key{number}", "value")
        member.terminate()
        events = re.findall(rf"({DURABLE_WRITE})|(HTTP/1\.1 201)", trace.read_text())
    answers = 0
    durable_since_answer = False
    for durable, answered in events:
        if durable:
            durable_since_answer = True
        elif answered:
            assert durable_since_answer, f"answer {answers} came before its write was durable"
            durable_since_answer = False
            answers += 1
    assert answers == WRITES


def test_slow_disk_delays_no_reads_or_heartbeats(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    for member in cluster.members:
        member.command = [
            sys.executable,
            "-m",
            "tests.cluster.slow_disk",
            str(SLOW_DISK_SECONDS),
        ]
        member.environment["PYTHONPATH"] = IMPORT_PATH
    with cluster:
        leader = cluster.leader()
        term = leader.get("/").headers["X-Raft-Term"]
        leader.put("read", "me")
        times: list[float] = []
        with Load(cluster.members, writers=4, attempt_seconds=REQUEST_SECONDS) as load:
            until = time.monotonic() + 3
            while time.monotonic() < until or len(load) <= 10:
                started = time.monotonic()
                leader.get("read")
                times.append(time.monotonic() - started)
        assert statistics.median(times) < SLOW_DISK_SECONDS / 2
        assert leader.get("/").headers["X-Raft-Term"] == term
