"""A member without a quorum sets its log level, unless it cannot know who may do that."""

from itertools import product
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

import raft
from pyetcd.member.known_users import KnownUsers
from pyetcd.server.commands import encode
from pyetcd.v2.commands import DeleteUser
from pyetcd.v3.machine.commands import EnableAuth, RenewToken
from pyetcd.v3.machine.users import V3Auth
from tests.pyetcd.member_world import World, in_loop

ROUTINE = encode(0, RenewToken(b"digest"))


def restarted(**changes: Any) -> Any:
    server = {
        "member_id": 1,
        "raft_index": 0,
        "leader_changes": 0,
        "config": SimpleNamespace(expects_auth=False),
        "cluster": SimpleNamespace(members={1: SimpleNamespace(client_urls=("url",))}),
    }
    return SimpleNamespace(**server | changes)


@pytest.mark.sampled
def test_committed_entries_and_all_that_may_change_users_must_be_applied() -> None:
    changes = [encode(0, EnableAuth()), encode(0, DeleteUser("ann")), b"unknown"]
    for log in product([ROUTINE, b"", *changes], repeat=3):
        entries = [
            raft.Entry(index, 1, raft.NORMAL if data else raft.NOOP, data)
            for index, data in enumerate(log, 1)
        ]
        for commit, applied in product(range(5), repeat=2):
            recovered = raft.Recovered(b"", raft.HardState(1, 0, commit), None, entries)
            server = restarted(raft_index=applied)
            users = KnownUsers(server, V3Auth(), recovered, may_be_founder=False)
            assert users.are_usable() is (applied >= commit and not {*log[applied:]} & {*changes})


@pytest.mark.parametrize("urls", [None, (), ("url",)])
def test_member_must_have_caught_up_once_or_be_founding_its_cluster(urls) -> None:
    members = {2: SimpleNamespace(client_urls=("other",))}
    if urls is not None:
        members[1] = SimpleNamespace(client_urls=urls)
    recovered = raft.Recovered(b"", raft.HardState(1, 0, 0), None, [])
    for has_password, is_enabled, is_founder, saw_leader in product((False, True), repeat=4):
        server, auth = restarted(leader_changes=int(saw_leader)), V3Auth()
        server.config.expects_auth = has_password
        server.cluster.members, auth.enabled = members, is_enabled
        users = KnownUsers(server, auth, recovered, may_be_founder=is_founder)
        is_current = bool(urls) or (is_founder and not saw_leader)
        assert users.are_usable() is (is_current and (is_enabled or not has_password))


@pytest.mark.slow
@pytest.mark.parametrize(("has_password", "status"), [(False, 400), (True, 500)])
@in_loop
async def test_log_level_of_a_new_member_without_a_quorum(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_password: bool, status: int
) -> None:
    monkeypatch.setattr("pyetcd.server.startup.readiness.PATIENCE_SECONDS", 0.05)
    (tmp_path / "password").write_text("secret")
    flags = [f"--initial-root-password-file={tmp_path / 'password'}"] if has_password else []
    world = World(tmp_path, 3)
    member = await world.start(0, *flags)
    # Only an admitted request learns that the level is invalid.
    response = await world.ask("PUT", "/config/local/log", '{"Level": "none"}')
    await member.stop()
    assert response[0] == status
