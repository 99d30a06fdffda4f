"""Release 1.2 and this one take turns on the same data directories and the same backups."""

import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest

import raft
from pyetcd.backup.archive.catalog import list_files
from pyetcd.backup.archive.directory import Directory
from pyetcd.backup.reading import read, read_member
from pyetcd.ctl.main import run
from scripts.harness.processes import OTHER_SERVER, Cluster, wait_for
from scripts.harness.releases import RELEASES, extract

pytestmark = [pytest.mark.slow, pytest.mark.skipif(OTHER_SERVER, reason="data of pyetcd")]


@pytest.mark.timeout(180)
def test_release_1_2_runs_on_restored_and_forced_directories(tmp_path: Path) -> None:
    sources = extract(RELEASES["1.2.0"])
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
            metrics = member.request("GET", "/metrics").body
            assert (b"restore_ambiguous" in metrics) == (environment != old)
            assert all(member.value(key) == "v" for key in keys)
            keys.append(f"key{len(keys)}")
            member.put(keys[-1], "v")
            member.wait_backed_up()
            member.terminate()
        finally:
            member.close()
            member.flags = usual
        # Release 1.2 orders clusters by the times in their backups' names, which are whole seconds.
        # It refuses to restore if the next cluster's first backup falls into the same second.
        saved_at = max(name.time for name in list_files(Directory(location)))
        wait_for(lambda: time.time() > saved_at, 10, "the next second")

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
