"""A role from etcd can list the same range several times."""

from itertools import product

import pytest

from pyetcd.protocol.messages.auth import Permission, Type
from pyetcd.protocol.messages.auth_service import (
    AuthRoleGrantPermissionRequest,
    AuthUserGrantRoleRequest,
)
from pyetcd.protocol.v3_errors import PERMISSION_REFUSED
from pyetcd.v3.machine import users
from tests.pyetcd.v3.services.secured import secured

OTHER = users.Permission(b"a", b"", Type.READ)


def migrate(auth: users.V3Auth, *kinds: Type) -> None:
    auth.roles["r"] = (OTHER, *(users.Permission(b"a", b"b", kind) for kind in kinds))
    auth.size = auth._measure()


@pytest.mark.sampled
def test_grant_replaces_all_entries_and_revokes_only_if_one_would_allow_more():
    world = secured()
    auth = world.client.member.v3_state.auth
    for first, granted, *others in (*product(Type, repeat=3), *product(Type, repeat=4)):
        migrate(auth, first, *others)
        revision, permission = auth.revision, Permission(granted, b"a", b"b")
        assert world.as_root(AuthRoleGrantPermissionRequest("r", permission)).header
        access = auth.access_of("alice")
        assert access.writable.contain(b"a1") == (granted != Type.READ)
        assert access.readable.contain(b"a1") == (granted != Type.WRITE)
        assert OTHER in auth.roles["r"]
        needs_one_step = granted == Type.READWRITE or {*others} == {granted}
        assert (auth.revision == revision + 1) == needs_one_step


@pytest.mark.sources_only("replaces a method of V3Auth")
def test_grant_stops_once_its_caller_is_no_longer_an_administrator(monkeypatch):
    world = secured()
    auth = world.client.member.v3_state.auth
    world.as_root(AuthUserGrantRoleRequest("alice", "root"))
    migrate(auth, Type.WRITE, Type.READWRITE)

    def demote_between_the_steps(_, *arguments):
        monkeypatch.undo()
        auth.revoke_role("alice", "root")
        return auth.kinds_granted(*arguments)

    monkeypatch.setattr(users.V3Auth, "kinds_granted", demote_between_the_steps)
    request = AuthRoleGrantPermissionRequest("r", Permission(Type.READ, b"a", b"b"))
    response = world.client.ask("Auth.RoleGrantPermission", request, token=world.alice)
    assert response == PERMISSION_REFUSED
    assert auth.kinds_granted("r", b"a", b"b") == [Type.READ, Type.READWRITE]


def test_command_replaces_only_the_first_entry_as_in_earlier_releases():
    auth = users.V3Auth()
    assert auth.kinds_granted("r", b"a", b"b") == []  # A role may be deleted during a grant.
    migrate(auth, Type.WRITE, Type.READWRITE)
    auth.grant("r", b"a", b"b", Type.READ)
    assert auth.kinds_granted("r", b"a", b"b") == [Type.READ, Type.READWRITE]
