"""A stream lasts longer than its token, but not longer than its user's password."""

from typing import Any

import pytest

from pyetcd.config import JwtConfig
from pyetcd.v3.errors import INVALID_TOKEN, PERMISSION_REFUSED, V3Error
from pyetcd.v3.machine.users import V3Auth
from pyetcd.v3.messages import auth_service as api
from pyetcd.v3.messages.auth import Permission, Type, UserAddOptions
from pyetcd.v3.messages.election import LeaderRequest
from pyetcd.v3.messages.rpc import CompactionRequest, PutRequest, WatchCreateRequest, WatchRequest
from pyetcd.v3.services.guard import Guard, Login
from pyetcd.v3.services.tokens import SimpleTokens
from tests.pyetcd.server.applied import captured
from tests.pyetcd.v3.services.clients import RecordedCall
from tests.pyetcd.v3.services.secured import Secured, secured

NEW_PASSWORD = {"UserChangePassword": api.AuthUserChangePasswordRequest("alice", "new")}
NEW_USER = {
    "UserDelete": api.AuthUserDeleteRequest("alice"),
    "UserAdd": api.AuthUserAddRequest("alice", "new"),
    "UserGrantRole": api.AuthUserGrantRoleRequest("alice", "r"),
}
UNRELATED = {"UserAdd": api.AuthUserAddRequest("bob", "pw")}


@pytest.fixture(params=["simple", "signed"])
def world(request, tmp_path) -> Secured:
    (tmp_path / "key").write_bytes(b"k" * 64)
    is_signed = request.param == "signed"
    return secured(jwt=JwtConfig("HS256", tmp_path / "key", 5) if is_signed else None)


def change(world: Secured, requests: dict[str, Any]) -> None:
    for name, request in requests.items():
        assert world.client.ask(f"Auth.{name}", request, common_name="root").header


def watch(world: Secured, **sender: str) -> RecordedCall:
    call, requests = world.client.open("Watch.Watch", **sender)
    requests.on_message(WatchRequest(WatchCreateRequest(b"a")))
    assert call.take()[0].created
    return call


def put(world: Secured, key: bytes = b"a") -> None:
    assert world.client.ask("KV.Put", PutRequest(key), common_name="root").header
    world.cluster.run(0.1)


@pytest.mark.parametrize("changes", [NEW_PASSWORD, NEW_USER])
def test_watch_is_cancelled_after_a_password_change(world: Secured, changes):
    call = watch(world, token=world.alice)
    change(world, changes)
    put(world)
    (response,) = call.take()
    assert (response.events, response.canceled) == ([], True)
    assert INVALID_TOKEN[1] in response.cancel_reason


def test_observer_sees_no_leader_after_a_password_change(world: Secured):
    grant = api.AuthRoleGrantPermissionRequest("r", Permission(Type.READ, b"e/", b"e0"))
    change(world, {"RoleGrantPermission": grant})
    call = world.client.begin("Election.Observe", LeaderRequest(b"e"), token=world.alice)
    world.cluster.run(0.1)
    change(world, NEW_PASSWORD)
    put(world, b"e/1")
    assert (call.messages, call.ended[1]) == ([], INVALID_TOKEN[1])


def test_watch_with_a_certificate_survives_a_password_change(world: Secured):
    call = watch(world, common_name="alice")
    change(world, NEW_PASSWORD)
    put(world)
    assert len(call.take()[0].events) == 1


def test_watch_survives_token_expiry_other_changes_and_a_snapshot(world: Secured):
    call = watch(world, token=world.alice)
    world.cluster.run(6)
    change(world, UNRELATED)
    auth = world.client.member.v3_state.auth
    auth.install(V3Auth.decode(captured(auth)))
    put(world)
    assert len(call.take()[0].events) == 1


def test_login_of_a_user_without_a_password_does_not_outlive_the_user(world: Secured):
    """Another issuer signs the tokens of such users, and no hash tells the two apart."""
    add = api.AuthUserAddRequest("alice", options=UserAddOptions(no_password=True))
    change(world, NEW_USER | {"UserAdd": add})
    member = world.client.member
    auth = member.v3_state.auth
    guard = Guard(member.server, member.v3_state, SimpleTokens(member.server, auth, 60), 60)
    login = Login("alice", auth.revision, auth.password_hash("alice"))
    guard.check_login(WatchCreateRequest(b"a"), login)
    change(world, NEW_USER | {"UserAdd": add})
    with pytest.raises(V3Error, match=INVALID_TOKEN[1]):
        guard.check_login(WatchCreateRequest(b"a"), login)


def test_command_is_not_proposed_again_after_its_sender_lost_the_permission(world: Secured):
    put(world)
    change(world, {"UserGrantRole": api.AuthUserGrantRoleRequest("alice", "root")})
    revoke = api.AuthUserRevokeRoleRequest("alice", "root")
    world.client.begin("Auth.UserRevokeRole", revoke, common_name="root")
    call = world.client.begin("KV.Compact", CompactionRequest(2), common_name="alice")
    world.cluster.run(0.5)
    assert call.ended == PERMISSION_REFUSED
    assert world.client.store.compact_revision < 2
