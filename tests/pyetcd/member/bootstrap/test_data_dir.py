"""Tests of data directories that were used before."""

import asyncio
import shutil
from collections.abc import Callable
from contextlib import ExitStack, nullcontext
from pathlib import Path

import pytest

from pyetcd.config import parse
from pyetcd.member.bootstrap import BootstrapError, Start, Use, open_log, used_as
from pyetcd.server.startup.data_dir import UNFINISHED
from raft import StorageConfig
from raft.storage.filesystem import DiskFiles
from tests.pyetcd.member.bootstrap.world import PEERS, RUNNING, A, B, C, World
from tests.support.virtual_time import virtual

STATES = pytest.mark.parametrize(
    "state", ["--initial-cluster-state=new", "--initial-cluster-state=auto"]
)


def test_role_of_a_data_dir_is_the_name_of_its_subdirectory(tmp_path: Path) -> None:
    assert used_as(tmp_path / "absent") is Use.NONE
    (tmp_path / "lost+found").mkdir()
    assert used_as(tmp_path) is Use.NONE
    (tmp_path / "proxy").mkdir()
    assert used_as(tmp_path) is Use.PROXY
    (tmp_path / "proxy").rename(tmp_path / "member")
    assert used_as(tmp_path) is Use.MEMBER


def test_data_dir_with_two_roles_is_refused(tmp_path: Path) -> None:
    (tmp_path / "proxy").mkdir()
    (tmp_path / "member").mkdir()
    with pytest.raises(BootstrapError, match=r"Both member and proxy directories exist"):
        used_as(tmp_path)


async def start(data: Path, *flags: str, world: World | None = None) -> Start:
    """Start a member, by default the only one of its cluster, and stop it again."""
    if world is None:
        (world := World()).dialers = set()
    config = parse([f"--data-dir={data}", *flags], {})
    storage = StorageConfig(data, config.dedicated_wal_dir, segment_bytes=4096)
    with ExitStack() as closing:
        starting = open_log(config, storage, None, world.network(), closing)
        return (await asyncio.wait_for(starting, 60))[0].start


@virtual
async def test_member_does_not_start_empty_inside_the_directory_that_has_its_data(tmp_path: Path):
    await start(tmp_path)
    with pytest.raises(BootstrapError, match=f"set --data-dir {tmp_path}$"):
        await start(tmp_path / "default.etcd")
    assert await start(tmp_path) != await start(tmp_path / "another")
    # A folder from `pyetcd init` has a file of this name.
    (folder := tmp_path / "node1").mkdir()
    (folder / "member").touch()
    assert await start(folder / "default.etcd")


@virtual
async def test_log_in_the_data_dir_conflicts_with_a_separate_wal_dir(tmp_path: Path) -> None:
    """The member would start without its data."""
    await start(tmp_path)
    with pytest.raises(BootstrapError, match=r"member/wal, and not in --wal-dir"):
        await start(tmp_path, f"--wal-dir={tmp_path}/wal")


@pytest.mark.sampled
@STATES
@pytest.mark.parametrize("mistake", ["forgotten", "misspelled", "not mounted"])
@virtual
async def test_member_does_not_start_empty_without_its_wal_dir(
    tmp_path: Path, state: str, mistake: str
) -> None:
    data, right = tmp_path / "data", f"--wal-dir={tmp_path}/wal"
    await start(data, right)
    wrong = [] if mistake == "forgotten" else [f"--wal-dir={tmp_path}/other"]
    if mistake == "not mounted":
        (tmp_path / "other").mkdir()
    for force in [], ["--force-new-cluster"], []:
        with pytest.raises(BootstrapError, match="set its previous --wal-dir") as refusal:
            await start(data, state, *wrong, *force)
    assert await start(data, state, right) is Start.RESTART
    assert str(refusal.value).endswith(f"To start over without its data, delete {data / 'member'}")
    shutil.rmtree(data / "member")
    assert await start(data, state, *wrong) is Start.NEW


@virtual
async def test_cluster_replaces_a_member_that_has_lost_its_wal_dir(tmp_path: Path) -> None:
    flags = "--name=a", f"--initial-advertise-peer-urls={A}", f"--initial-cluster={PEERS}"
    await start(tmp_path, *flags, f"--wal-dir={tmp_path}/wal")
    (world := World()).serve(RUNNING, B, C)
    world.replies = {B: ["accepted"]}
    assert await start(tmp_path, *flags, "--initial-cluster-state=auto", world=world) is Start.JOIN
    assert not (tmp_path / "set-aside").exists()


@pytest.mark.sampled
@STATES
@pytest.mark.parametrize("wal", ["data/member/wal", "wal"])
@virtual
async def test_first_start_works_after_an_interruption_at_any_point(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, state: str, wal: str
) -> None:
    (root := tmp_path / "first").mkdir()
    copies: list[Path] = []

    def copying(operation: Callable[..., object]) -> Callable[..., object]:
        def call(*arguments: object) -> object:
            copies.append(shutil.copytree(root, tmp_path / str(len(copies))))
            return operation(*arguments)

        return call

    monkeypatch.setattr("os.fsync", lambda _: None)
    with monkeypatch.context() as patch:
        for name in ("make_directory", "lock", "create", "rename", "write_durably"):
            patch.setattr(DiskFiles, name, copying(getattr(DiskFiles, name)))
        await start(root / "data", state, f"--wal-dir={root / wal}")
    starts = {await start(copy / "data", state, f"--wal-dir={copy / wal}") for copy in copies}
    assert starts == {Start.NEW, Start.RESTART}


@virtual
async def test_member_in_a_subdirectory_is_reported(tmp_path: Path) -> None:
    await start(tmp_path / "default.etcd")
    with pytest.raises(BootstrapError, match=r"set --data-dir .*default.etcd"):
        await start(tmp_path)
    (tmp_path / "member").mkdir()
    assert await start(tmp_path) is Start.NEW


@pytest.mark.parametrize("name", ["wal", "data"])
@virtual
async def test_interrupted_restore_is_not_treated_as_an_empty_member(
    tmp_path: Path, name: str
) -> None:
    (tmp_path / name / UNFINISHED).mkdir(parents=True)
    with pytest.raises(BootstrapError, match=f"the restore of .*{name} is incomplete"):
        await start(tmp_path / "data", f"--wal-dir={tmp_path}/wal")


@pytest.mark.parametrize(
    ("flags", "starts_over"),
    [
        ("--initial-cluster-state=auto --if-backups-exist=restore --backup-dir=b", True),
        ("--initial-cluster-state=auto --backup-dir=b", False),
        ("--initial-cluster-state=auto --if-backups-exist=restore", False),
        ("--initial-cluster-state=auto --if-backups-exist=ignore --backup-dir=b", False),
        ("--initial-cluster-state=existing --if-backups-exist=restore --backup-dir=b", False),
        ("--backup-dir=b", False),
    ],
)
@virtual
async def test_interrupted_restore_is_deleted_only_if_the_member_will_repeat_it(
    tmp_path: Path, flags: str, starts_over: bool
) -> None:
    data, wal = tmp_path / "data", tmp_path / "wal"
    for directory in (data, wal):
        (directory / UNFINISHED / "member").mkdir(parents=True)
        (directory / "other").touch()
    with nullcontext() if starts_over else pytest.raises(BootstrapError, match="is incomplete"):
        assert await start(data, *flags.split(), f"--wal-dir={wal}") is Start.NEW
    for directory in (data, wal):
        assert (directory / "other").exists()
        assert (directory / UNFINISHED).exists() != starts_over
