"""Commands of etcdctl 3.5 that wait for others, or need several members.

Check the expected output with a real etcd: `pytest --etcd-exec=/usr/bin/etcd tests/clients`.
"""

import os
import re
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import islice

import pytest

from pyetcd.testing import Cluster, Server
from scripts.harness.processes import wait_for
from scripts.harness.real_etcd import ETCDCTL, needs_etcd

SECONDS = 20
# Those of etcdctl are too short for a busy machine.
TIMEOUTS = [f"--dial-timeout={SECONDS}s", f"--command-timeout={SECONDS}s"]

pytestmark = [pytest.mark.slow, needs_etcd]


@contextmanager
def started(etcd: Server, words: str) -> Iterator[subprocess.Popen[str]]:
    """Run a command; kill it at the end of the block."""
    with subprocess.Popen(
        [ETCDCTL, *TIMEOUTS, *shlex.split(words)],
        env=os.environ | {"ETCDCTL_API": "3", "ETCDCTL_ENDPOINTS": etcd.url},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def run(etcd: Server, words: str) -> tuple[int, str]:
    """Return the exit code and the output without log lines."""
    with started(etcd, words) as process:
        printed, _ = process.communicate(timeout=SECONDS)
    lines = [line for line in printed.splitlines() if not line.startswith('{"level"')]
    return process.returncode, "\n".join(lines).strip()


def test_etcdctl_watch_runs_a_command_for_each_event(etcd: Server) -> None:
    run(etcd, "put w/a 0")
    run(etcd, "del w/a")
    command = "watch w/ --prefix --prev-kv --rev=2 -- sh -c 'echo $ETCD_WATCH_KEY'"
    with started(etcd, command) as watching:
        assert watching.stdout is not None
        lines = [line.strip() for line in islice(watching.stdout, 9)]
    assert lines == ["PUT", "w/a", "0", "DELETE", "w/a", "0", "w/a", "", '"w/a"']


def test_etcdctl_lease_removes_its_keys(etcd: Server) -> None:
    code, printed = run(etcd, "lease grant 60")
    lease = re.fullmatch(r"lease (\w+) granted with TTL\(60s\)", printed)
    assert (code, lease is not None) == (0, True), printed
    lease_id = lease[1] if lease else ""
    assert run(etcd, f"put k v --lease={lease_id}") == (0, "OK")
    code, printed = run(etcd, f"lease timetolive {lease_id} --keys")
    assert (code, printed.endswith("attached keys([k])")) == (0, True), printed
    assert run(etcd, f"lease revoke {lease_id}") == (0, f"lease {lease_id} revoked")
    assert run(etcd, "get k") == (0, "")


def test_etcdctl_lock_passes_to_the_next_candidate(etcd: Server) -> None:
    with started(etcd, "lock job") as first:
        assert first.stdout is not None
        assert first.stdout.readline().startswith("job/")
        with started(etcd, "lock job echo locked") as second:
            wait_for(
                lambda: len(etcd.client.get_prefix("job/").kvs) == 2, SECONDS, "two candidates"
            )
            first.terminate()
            assert second.communicate(timeout=SECONDS)[0] == "locked\n"


def test_etcdctl_shows_the_state_of_all_members(etcd_cluster: Cluster) -> None:
    member = etcd_cluster.members[0]
    code, printed = run(member, "member list")
    assert (code, sorted(line.split(", ")[1:3] for line in printed.splitlines())) == (
        0,
        sorted(["started", member.name] for member in etcd_cluster.members),
    )
    code, printed = run(member, "endpoint health --cluster")
    assert (code, printed.count("is healthy: successfully committed proposal")) == (0, 3)
    code, printed = run(member, "endpoint status --cluster")
    leading = [line.split(", ")[4] for line in printed.splitlines()]
    assert (code, sorted(leading)) == (0, ["false", "false", "true"])
