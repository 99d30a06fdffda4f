"""A member without a quorum sets its log level, unless it cannot know who may do that."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

import raft
from pyetcd.member.known_users import KnownUsers
from pyetcd.server.commands import encode
from pyetcd.v3.machine.commands import EnableAuth, RenewToken
from pyetcd.v3.machine.users import V3Auth
from tests.pyetcd.member_world import World, in_loop

ROUTINE = encode(0, RenewToken(b"digest"))


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        pytest.param({}, True, id="restarted"),
        pytest.param({"applied": 1}, False, id="replaying"),
        pytest.param({"uncommitted": encode(0, EnableAuth())}, False, id="possibly enabled"),
        pytest.param({"uncommitted": b"?"}, False, id="unknown command"),
        pytest.param({"password": "secret"}, False, id="root password"),
        pytest.param({"password": "secret", "enabled": True}, True, id="root password in force"),
        pytest.param({"urls": ()}, False, id="joining"),
        pytest.param({"urls": (), "founder": True}, True, id="new cluster"),
        pytest.param({"urls": (), "founder": True, "leaders": 1}, False, id="late initial member"),
    ],
)
def test_users_are_usable_only_if_none_can_be_missing(changes: Any, expected: bool) -> None:
    server: Any = SimpleNamespace(
        member_id=1,
        raft_index=changes.get("applied", 2),
        leader_changes=changes.get("leaders", 0),
        config=SimpleNamespace(root_password=changes.get("password")),
        cluster=SimpleNamespace(members={1: SimpleNamespace(client_urls=changes.get("urls", "u"))}),
    )
    auth = V3Auth()
    auth.enabled = changes.get("enabled", False)
    log = [ROUTINE, ROUTINE, changes.get("uncommitted", ROUTINE), ROUTINE]
    entries = [raft.Entry(index, 1, raft.NORMAL, data, 1) for index, data in enumerate(log, 1)]
    recovered = raft.Recovered(b"", raft.HardState(1, 0, 2), None, entries)
    users = KnownUsers(server, auth, recovered, may_be_founder=changes.get("founder", False))
    assert users.are_usable() is expected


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
