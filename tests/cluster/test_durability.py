"""Acknowledged writes are on disk, and a slow disk delays only writes."""

import re
import shutil
from pathlib import Path
from urllib.request import urlopen

import pytest

from scripts.harness.bad_disk import HAS_STRACE, HUNG_SECONDS, delayed_flushes
from scripts.harness.processes import OTHER_SERVER, Cluster

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(OTHER_SERVER, reason="checks the system calls of pyetcd"),
]

WRITES = 20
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


@pytest.mark.skipif(not HAS_STRACE, reason="needs strace")
def test_reads_are_served_while_a_write_waits_for_the_disk(tmp_path: Path) -> None:
    with Cluster(tmp_path, size=1) as cluster:
        (member,) = cluster.members
        member.put("read", "me")
        with delayed_flushes(member.process.pid, HUNG_SECONDS):
            with pytest.raises(TimeoutError):
                urlopen(f"{member.client_url}/v2/keys/queue", b"value=1", timeout=1)
            assert member.value("read") == "me"
