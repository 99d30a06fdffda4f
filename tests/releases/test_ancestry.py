"""Release 1.2 and this one take turns on the same data directories and the same backups."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import raft
from pyetcd.ctl.main import run
from pyetcd.maintenance.backup import read
from pyetcd.maintenance.reading import read_member
from tests.cluster.processes import OTHER_SERVER, Cluster, Member, wait_for
from tests.releases.sources import RELEASES, extract

pytestmark = [pytest.mark.slow, pytest.mark.skipif(OTHER_SERVER, reason="data of pyetcd")]


@pytest.mark.timeout(180)
def test_release_1_2_runs_on_restored_and_forced_directories(tmp_path: Path) -> None:
    sources = extract(RELEASES["1.2.0"], tmp_path)
    if sources is None:
        pytest.skip("git does not have release 1.2")
    old, location = {"PYTHONPATH": str(sources)}, tmp_path / "backups"
    location.mkdir()
    member = Cluster(tmp_path, size=1, flags=[f"--backup-dir={location}"]).members[0]
    restore = ["snapshot", "restore", str(location), "--name", member.name]
    restore += ["--initial-cluster", f"{member.name}={member.peer_url}"]
    keys: list[str] = []

    def serve(environment: dict[str, str], *flags: str) -> None:
        """Run the member, which must have all keys so far, and let it back up one more."""
        usual, member.environment = member.flags, environment
        member.flags = [*usual, *flags]
        member.start()
        try:
            member.wait_serving()
            assert (b"restore_ambiguous" in metrics(member)) == (environment != old)
            assert all(member.value(key) == "v" for key in keys)
            keys.append(f"key{len(keys)}")
            member.put(keys[-1], "v")
            wait_for(
                lambda: b"changes_last_success_timestamp_seconds 1" in metrics(member), 30, "it"
            )
            member.terminate()
        finally:
            member.close()
            member.flags = usual

    def restore_with(environment: dict[str, str], directory: Path) -> None:
        shutil.rmtree(directory, ignore_errors=True)
        command = [sys.executable, "-m", "pyetcd.ctl", *restore, "--data-dir", directory]
        subprocess.run(command, env=os.environ | environment, cwd=tmp_path, check=True)
        assert read(directory)[1].store.node_count == len(keys)

    serve(old)
    restore_with({}, member.data_dir)
    assert read_member(raft.StorageConfig(member.data_dir)).applier.ancestry.cluster_id
    serve(old)

    # The other member never runs, so that --force-new-cluster has to remove it.
    shutil.rmtree(member.data_dir)
    pair = f"{restore[-1]},lost=http://127.0.0.1:1"
    assert run([*restore[:-1], pair, "--data-dir", str(member.data_dir)]) == 0
    serve({}, "--force-new-cluster")
    assert read_member(raft.StorageConfig(member.data_dir)).applier.ancestry.revision == 0
    serve(old)
    restore_with(old, tmp_path / "by-1.2")
    restore_with({}, tmp_path / "by-this-release")


def metrics(member: Member) -> bytes:
    return member.request("GET", "/metrics").body
