"""What a starting member writes to its log, depending on its flags and its peers."""

import asyncio
from contextlib import ExitStack
from pathlib import Path

import pytest

import raft
from pyetcd.base.parsers.urls import parse_urls_map
from pyetcd.config import Config, parse
from pyetcd.member.bootstrap import BootstrapError, Hooks, open_log
from pyetcd.member.initial_root import locking_commands
from pyetcd.server import commands
from pyetcd.server.cluster.membership import Membership
from tests.pyetcd.member.bootstrap.world import NAMES, PEERS, World
from tests.support.virtual_time import virtual

FLAGS = Membership.initial(parse_urls_map(PEERS), "etcd-cluster")
# The first member in this order is the one that bootstraps the cluster.
OWN, SECOND, THIRD = (member.peer_urls[0] for member in FLAGS.in_order())
FORCE = "--force-new-cluster"


@pytest.fixture(autouse=True)
def _no_flushes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.fsync", lambda _: None)


def configure(directory: Path, *flags: str) -> Config:
    line = f"--name={NAMES[OWN]} --initial-advertise-peer-urls={OWN} --initial-cluster={PEERS}"
    return parse([*line.split(), f"--data-dir={directory}", *flags], {})


async def start(world: World, directory: Path, *flags: str) -> list[raft.Entry]:
    """Open and close the log, and return its entries."""
    storage = raft.StorageConfig(directory, segment_bytes=4096)
    config, hooks = configure(directory, *flags), Hooks(locking_commands=locking_commands())
    with ExitStack() as closing:
        _, _, recovered = await open_log(config, storage, None, world.network(), closing, hooks)
    return recovered.entries


def commands_in(entries: list[raft.Entry]) -> tuple[commands.Command, ...]:
    """Return the commands other than membership changes."""
    normal = (entry for entry in entries if entry.kind == raft.NORMAL)
    return tuple(commands.decode(entry.data).command for entry in normal)


@virtual
async def test_root_password_is_checked_before_the_log_is_created(tmp_path: Path) -> None:
    directory, password = tmp_path / "data", tmp_path / "password"
    flag = f"--initial-root-password-file={password}"
    with pytest.raises(BootstrapError, match="no such file"):
        await start(World(), directory, flag)
    assert not directory.exists()
    password.write_text("secret")
    assert len(commands_in(await start(World(), directory, flag))) == len(locking_commands())


@pytest.mark.parametrize("keeps_password", [True, False])
@virtual
async def test_new_cluster_is_locked_only_if_a_peer_still_has_a_root_password(
    tmp_path: Path, keeps_password: bool
) -> None:
    """Otherwise, the cluster would wait forever for a password that no member has."""
    world, page = World(), f"{SECOND}/members"
    world.dialers = set()
    world.add_empty(SECOND, 20)
    world.answers[page] = world.answers[page]._replace(has_root_password=True)
    task = asyncio.create_task(start(world, tmp_path, "--initial-cluster-state=auto"))
    await asyncio.sleep(1)
    world.answers[page] = world.answers[page]._replace(has_root_password=keeps_password)
    world.add_empty(THIRD, 30)
    assert bool(commands_in(await asyncio.wait_for(task, 60))) == keeps_password


@virtual
async def test_force_flag_is_rejected_while_another_member_is_running(tmp_path: Path) -> None:
    world = World()
    before = await start(world, tmp_path)
    published = {member.id: member._replace(client_urls=(OWN,)) for member in FLAGS.in_order()}
    world.serve(Membership(FLAGS.id, published), SECOND)
    with pytest.raises(BootstrapError, match="another member of the cluster is running"):
        await start(world, tmp_path, FORCE)
    assert await start(world, tmp_path) == before


@virtual
async def test_force_flag_starts_no_second_branch_on_a_sole_member(tmp_path: Path) -> None:
    starts = [(), (FORCE,), (FORCE,), (), (FORCE,)]
    branches = [len(commands_in(await start(World(), tmp_path, *flags))) for flags in starts]
    assert branches == [0, 1, 1, 1, 1]


@virtual
async def test_force_flag_removes_other_members(tmp_path: Path) -> None:
    await start(World(), tmp_path)
    entries = await start(World(), tmp_path, FORCE)
    changes = [raft.decode_change(entry.data) for entry in entries if entry.kind == raft.CONFIG]
    assert [change.changes[0].kind for change in changes].count(raft.REMOVE) == 2
