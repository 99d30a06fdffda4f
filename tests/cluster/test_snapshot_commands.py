"""The commands `pyetcdctl snapshot`, `backup` and `doctor` with real members."""

import subprocess
import sys
from pathlib import Path

import pytest

from pyetcd.backup.forecast import NO_EVIDENCE, RESTART_SERVICES, STOP_LOCK_HOLDERS
from pyetcd.ctl.restore import USUAL_FLAGS
from scripts.harness.processes import OTHER_SERVER, Cluster

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(OTHER_SERVER, reason="pyetcd's own backups"),
]


def ctl(*words: object, cwd: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "pyetcd.ctl", *map(str, words)],
        cwd=cwd,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def test_saved_snapshot_is_restored_to_three_members(tmp_path: Path) -> None:
    (tmp_path / "old").mkdir()
    (tmp_path / "new").mkdir()
    with Cluster(tmp_path / "old", size=1) as old:
        (member,) = old.members
        member.put("a", "1")
        url = member.client_url
        assert ctl("--endpoints", url, "put", "b", "1", cwd=tmp_path).stdout == "OK\n"
        saved = ctl("--endpoints", url, "snapshot", "save", "file", cwd=tmp_path)
        assert (saved.returncode, saved.stderr) == (0, "")
        assert saved.stdout.startswith("Snapshot saved at file\n")
        copied = ctl("backup", "--data-dir", member.data_dir, "--backup-dir", "copy", cwd=tmp_path)
        assert (copied.returncode, copied.stderr) == (0, "")
        examined = ctl("doctor", member.data_dir, cwd=tmp_path)
        assert examined.returncode == 0
        assert "a running member uses" in examined.stdout
    refused = ctl("--endpoints", url, "snapshot", "save", "other", cwd=tmp_path)
    assert refused.returncode == 5
    assert "connection refused" in refused.stderr
    new = Cluster(tmp_path / "new")
    initial_cluster = ",".join(f"{member.name}={member.peer_url}" for member in new.members)
    flags = ["--initial-cluster", initial_cluster, "--initial-cluster-token", "test"]
    restored = ctl("snapshot", "restore", "file", *flags, "--data-dir", "new", cwd=tmp_path)
    assert (restored.returncode, restored.stderr) == (
        0,
        f"{USUAL_FLAGS}\n{STOP_LOCK_HOLDERS}\n{RESTART_SERVICES}\n{NO_EVIDENCE}\n",
    )
    assert restored.stdout.count("of cluster") == 3
    with new:
        assert new.members[0].value("a") == "1"
        new.wait_agreed()
    again = ctl("snapshot", "restore", "file", *flags, "--data-dir", "new", cwd=tmp_path)
    assert again.returncode == 1
    assert "is not empty" in again.stderr


def test_doctor_repairs_a_damaged_log(tmp_path: Path) -> None:
    with Cluster(tmp_path, size=1) as cluster:
        (member,) = cluster.members
        member.put("a", "1")
        member.put("b", "spoilt")
        member.kill()
        (wal,) = (member.data_dir / "member" / "wal").glob("*.wal")
        wal.write_bytes(wal.read_bytes().replace(b"spoilt", b"spoils"))
        member.start()
        assert member.wait_exit() == 1
        found = ctl("doctor", member.data_dir, cwd=tmp_path)
        assert found.returncode == 1
        assert f"pyetcdctl doctor --repair {member.data_dir}" in found.stdout
        assert ctl("doctor", "--repair", member.data_dir, cwd=tmp_path).returncode == 0
        kept = [path for path in member.data_dir.rglob("*") if path.is_file()]
        assert [b"spoils" in path.read_bytes() for path in kept].count(True) == 1
        member.start()
        member.wait_serving()
        assert (member.value("a"), member.value("b")) == ("1", None)
