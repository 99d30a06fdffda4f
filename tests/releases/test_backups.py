"""Earlier releases and this one restore each other's continuous backups."""

import asyncio
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from pyetcd.backup.reading import read
from pyetcd.ctl.main import run
from raft.testing import VirtualLoop
from scripts.harness.processes import OTHER_SERVER, Cluster
from scripts.harness.releases import MIXED, RELEASES, extract
from tests.pyetcd.backup.archive.machines import content_of, without_threads
from tests.pyetcd.backup.archive.promises import live_through_promises

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(300),
    pytest.mark.skipif(OTHER_SERVER, reason="data of pyetcd"),
]


def environment_of(release: str) -> dict[str, str]:
    if (sources := extract(RELEASES[release])) is None:
        pytest.skip(f"git does not have release {release}")
    return {"PYTHONPATH": str(sources)}


@pytest.mark.parametrize("release", MIXED[MIXED.index("1.2.0") :])
def test_backups_of_a_release_are_verified_and_restored(release: str, tmp_path: Path) -> None:
    (location := tmp_path / "backups").mkdir()
    flags = [f"--backup-dir={location}", "--backup-interval=1s", "--backup-changes-interval=100ms"]
    cluster = Cluster(tmp_path, size=1, flags=flags)
    (member,) = cluster.members
    member.environment, count = environment_of(release), 0
    with cluster:
        while len(list(location.glob("changes/*"))) < 3:
            member.put(f"key{(count := count + 1)}", "v")
            member.wait_backed_up()
        member.terminate()
    assert run(["snapshot", "status", str(location)]) == 0
    for start in ("", min(location.glob("*.db")).name):
        target = tmp_path / f"restored{start}"
        command = ["snapshot", "restore", str(location), f"--from={start}", f"--data-dir={target}"]
        assert run(command) == 0
        assert read(target)[1].store.node_count == count


@pytest.mark.parametrize("seed", [2, pytest.param(1, marks=pytest.mark.extended)])
def test_release_1_5_restores_every_promised_write_or_fails(seed: int, tmp_path: Path) -> None:
    environment, target = os.environ | environment_of("1.5.0"), tmp_path / "by-1.5"
    statuses, violations = [], []

    def restore(locations: list[Path]) -> list[bytes] | None:
        shutil.rmtree(target, ignore_errors=True)
        # 1.5 refuses a location that has changes but no full backup yet, and says to omit it.
        usable = [location for location in locations if any(location.glob("*.db"))]
        command = [sys.executable, "-m", "pyetcd.ctl", "snapshot", "restore", *usable]
        outcome = subprocess.run(
            [*command, "--data-dir", target], env=environment, cwd=tmp_path, capture_output=True
        )
        assert b"Traceback" not in outcome.stderr, outcome.stderr
        statuses.append(outcome.returncode)
        return None if outcome.returncode else sorted(content_of(read(target)[2]))

    with without_threads(), asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(live_through_promises(tmp_path, seed, 1, violations, restore))
    assert violations == []
    # The members' own locations come first. Only the operator's copies can confuse it.
    assert set(statuses[::2]) == {0}
