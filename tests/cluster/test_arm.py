"""A member on emulated ARM works beside native ones, and each side reads the other's files."""

import os
import shutil
import subprocess
import sys

import pytest

from pyetcd.client import Client
from scripts.harness.processes import Cluster, wait_for
from tests.deploy.containers.systems import arm_python

pytestmark = [
    pytest.mark.slow,
    pytest.mark.extended,
    pytest.mark.timeout(2400),
    pytest.mark.skipif(
        not all(map(shutil.which, ("debootstrap", "micromamba"))) or os.geteuid() != 0,
        reason="needs root, debootstrap and micromamba",
    ),
]

SECONDS = 400
FLAGS = ["--election-timeout=5000", "--heartbeat-interval=500", "--snapshot-count=20"]


def start(*members):
    for member in members:
        member.start()
    for member in members:
        member.wait_serving(SECONDS)


def contents(member):
    with Client(member.client_url, timeout_seconds=60) as client:
        return {kv.key: kv.value for kv in client.get_prefix("").kvs}


def test_each_side_survives_the_other_and_reads_its_data_and_backups(tmp_path, request):
    pythons = arm_python(), [sys.executable]
    machine = [*pythons[0], "-c", "import platform; print(platform.machine())"]
    assert subprocess.check_output(machine) == b"aarch64\n"
    cluster, written = Cluster(tmp_path, flags=FLAGS), {}
    arm, native, third = cluster.members
    arm.command = [*pythons[0], "-m", "pyetcd"]
    for member in cluster.members:
        (tmp_path / f"{member.name}-backups").mkdir()
        member.flags.append(f"--backup-dir={tmp_path}/{member.name}-backups")
        request.addfinalizer(member.close)
    start(*cluster.members)

    for victim, writer in ((arm, native), (native, arm)):
        wait_for(lambda to=victim: to.is_leader() or cluster.move_leader(to), SECONDS)
        victim.kill()
        cluster.leader(SECONDS)
        with Client(writer.client_url, timeout_seconds=60) as client:
            for number in range(30):
                key = f"{writer.name}/{number}"
                written[key] = os.urandom(100 * number)
                client.put(key, written[key])
        start(victim)
        assert contents(victim) == written
    for member in (arm, native):
        # The first scrape imports a library, which takes long under emulation.
        member.request("GET", "/metrics", seconds=SECONDS)
        member.wait_backed_up()
    for member in cluster.members:
        member.kill()
        member.flags.pop()  # Each backup location keeps only the files of one side.

    # Without the third member, the data can only come from the two swapped directories.
    arm.command, native.command = native.command, arm.command
    start(arm, native)
    assert contents(arm) == contents(native) == written
    for python, source in zip(pythons, (native, arm), strict=True):
        source.kill()
        shutil.rmtree(third.data_dir)
        restore = ["-m", "pyetcd.ctl", "snapshot", "restore", f"{tmp_path}/{source.name}-backups"]
        restore += [
            f"--data-dir={third.data_dir}",
            f"--initial-cluster={third.name}={third.peer_url}",
        ]
        subprocess.run([*python, *restore], check=True)
        third.flags = third.own_flags()
        start(third)
        assert contents(third) == written
        third.kill()
