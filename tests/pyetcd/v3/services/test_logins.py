"""A stream lasts longer than its token, but not longer than its user's password."""

from typing import Any

import pytest

from pyetcd.config import JwtConfig
from pyetcd.protocol.messages import auth_service as api
from pyetcd.protocol.messages.auth import Permission, Type, UserAddOptions
from pyetcd.protocol.messages.election import LeaderRequest
from pyetcd.protocol.messages.lock import LockRequest, UnlockRequest
from pyetcd.protocol.messages.rpc import (
    CompactionRequest,
    PutRequest,
    WatchCancelRequest,
    WatchCreateRequest,
    WatchProgressRequest,
    WatchRequest,
)
from pyetcd.protocol.v3_errors import INVALID_TOKEN, PERMISSION_REFUSED, UNAVAILABLE, V3Error
from pyetcd.v3.machine.users import V3Auth
from pyetcd.v3.services.guard import Guard, Login
from pyetcd.v3.services.tokens import SimpleTokens
from tests.pyetcd.server.applied import captured
from tests.pyetcd.v3.services.clients import RecordedCall
from tests.pyetcd.v3.services.secured import Secured, authenticate, secured
from tests.pyetcd.v3.services.watches import create

NEW_PASSWORD = {"UserChangePassword": api.AuthUserChangePasswordRequest("alice", "new")}
NEW_USER = {
    "UserDelete": api.AuthUserDeleteRequest("alice"),
    "UserAdd": api.AuthUserAddRequest("alice", "new"),
    "UserGrantRole": api.AuthUserGrantRoleRequest("alice", "r"),
}
DELETION = {"UserDelete": NEW_USER["UserDelete"]}
LOG_IN_AGAIN = (UNAVAILABLE, INVALID_TOKEN[1])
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
def test_watch_must_log_in_again_after_a_password_change(world: Secured, changes):
    call = watch(world, token=world.alice)
    change(world, changes)
    put(world)
    assert (call.messages, call.ended) == ([], LOG_IN_AGAIN)


def test_stale_watch_learns_where_to_resume_after_a_compaction(world: Secured):
    call = watch(world, token=world.alice)
    for _ in range(3):
        put(world, b"other")
    assert world.client.ask("KV.Compact", CompactionRequest(4), common_name="root").header
    change(world, NEW_PASSWORD)
    put(world)
    (progress,) = call.take()
    assert (progress.header.revision, progress.events, call.ended) == (4, [], LOG_IN_AGAIN)


def test_each_watch_of_a_stale_stream_learns_its_own_resumption_point():
    world = secured()
    store = world.client.store
    call, requests = world.client.open("Watch.Watch", token=world.root)
    for key in (b"changed", b"idle"):
        requests.on_message(WatchRequest(WatchCreateRequest(key)))
    for _ in range(3):
        put(world, b"other")
    change(world, {"UserChangePassword": api.AuthUserChangePasswordRequest("root", "new")})
    call.take()
    store.put(PutRequest(b"changed"))
    store.compact(store.revision)
    world.cluster.run(0.1)
    points = [(response.watch_id, response.header.revision) for response in call.take()]
    assert (points, call.ended) == ([(0, 4), (1, 5)], LOG_IN_AGAIN)


def test_stale_watch_with_an_event_since_the_compaction_gets_no_progress_notification():
    world = secured()
    call = watch(world, token=world.alice)
    for _ in range(2):
        put(world)
    world.client.store.compact(3)
    change(world, NEW_PASSWORD)
    call.take()
    put(world)
    assert (call.messages, call.ended) == ([], LOG_IN_AGAIN)


def test_watch_can_be_cancelled_while_its_permission_is_checked_again(monkeypatch):
    world, checks = secured(), []
    call, requests = world.client.open("Watch.Watch", "alice")
    requests.on_message(WatchRequest(WatchCreateRequest(b"a")))
    change(world, DELETION)
    monkeypatch.setattr(world.client.member.server, "read_index", checks.append)
    put(world)
    requests.on_message(WatchRequest(cancel_request=WatchCancelRequest(0)))
    (caught_up,) = checks
    caught_up(None)
    assert [response.canceled for response in call.take()] == [False, True]


def test_new_watch_on_a_stream_with_a_stale_token_causes_one_new_login(world: Secured):
    call, requests = world.client.open("Watch.Watch", token=world.alice)
    requests.on_message(WatchRequest(WatchCreateRequest(b"a")))
    change(world, NEW_PASSWORD)
    requests.on_message(WatchRequest(WatchCreateRequest(b"a")))
    world.cluster.run(0.1)
    assert (len(call.messages), call.ended[0]) == (1, UNAVAILABLE)
    # A client that cannot get a new token must not reconnect forever.
    call, requests = world.client.open("Watch.Watch", token=world.alice)
    requests.on_message(WatchRequest(WatchCreateRequest(b"a")))
    world.cluster.run(0.1)
    assert (call.take()[0].canceled, call.ended) == (True, None)
    watch(world, token=authenticate(world.client, "alice", "new"))


def outdate_token(world: Secured) -> None:
    """Make alice's token invalid, although her password stays the same."""
    change(world, {"UserChangePassword": api.AuthUserChangePasswordRequest("alice", "pw")})
    world.cluster.run(6)
    assert world.client.ask("KV.Put", PutRequest(b"a"), token=world.alice) == INVALID_TOKEN


def test_stream_that_has_outlived_its_token_accepts_only_permitted_watches(world: Secured):
    call, requests = world.client.open("Watch.Watch", token=world.alice)
    create(requests)
    outdate_token(world)
    create(requests, b"forbidden")
    create(requests)
    world.cluster.run(0.1)
    _, rejected, accepted = call.take()
    assert PERMISSION_REFUSED[1] in rejected.cancel_reason
    assert (accepted.watch_id, accepted.canceled) == (1, False)
    put(world, b"forbidden")
    put(world)
    assert [(response.watch_id, len(response.events)) for response in call.take()] == [
        (0, 1),
        (1, 1),
    ]
    # The added watch depends on the password, like the first.
    requests.on_message(WatchRequest(cancel_request=WatchCancelRequest(0)))
    call.take()
    change(world, NEW_PASSWORD)
    put(world)
    assert (call.messages, call.ended) == ([], LOG_IN_AGAIN)


@pytest.mark.slow
def test_stream_that_has_outlived_its_token_adds_watches_without_a_quorum():
    world = secured(3)
    call, requests = world.client.open("Watch.Watch", token=world.alice)
    create(requests)
    outdate_token(world)
    world.cluster.isolate(world.client.member)
    create(requests)
    assert [response.canceled for response in call.take()] == [False, False]


def test_watch_ignores_its_token_while_auth_is_disabled(world: Secured):
    change(world, {"AuthDisable": api.AuthDisableRequest()})
    for token in (world.alice, "nonsense"):
        call, requests = world.client.open("Watch.Watch", token=token)
        create(requests, b"forbidden")
        world.cluster.run(0.1)
        put(world, b"forbidden")
        assert [len(response.events) for response in call.take()] == [0, 1]


def test_login_does_not_outlast_the_watches_of_its_stream(world: Secured):
    call, requests = world.client.open("Watch.Watch", token=world.alice)
    create(requests)
    requests.on_message(WatchRequest(cancel_request=WatchCancelRequest(0)))
    outdate_token(world)
    create(requests)
    world.cluster.run(0.1)
    assert call.ended == LOG_IN_AGAIN


def test_denied_watch_on_a_stream_that_predates_auth_causes_a_login(world: Secured):
    """The client may have a password that permits more than its certificate."""
    change(world, {"AuthDisable": api.AuthDisableRequest()})
    call, requests = world.client.open("Watch.Watch", "alice")
    create(requests)
    change(world, {"AuthEnable": api.AuthEnableRequest()})
    create(requests, b"forbidden")
    world.cluster.run(0.1)
    assert call.ended == (LOG_IN_AGAIN[0], PERMISSION_REFUSED[1])


@pytest.mark.parametrize("is_requested", [False, True])
def test_deleted_user_gets_no_progress_notification(is_requested):
    world = secured(watch_progress_seconds=1)
    call, requests = world.client.open("Watch.Watch", "alice")
    requests.on_message(WatchRequest(WatchCreateRequest(b"a", progress_notify=not is_requested)))
    requests.on_message(WatchRequest(progress_request=WatchProgressRequest()))
    call.take()
    change(world, DELETION)
    if is_requested:
        requests.on_message(WatchRequest(progress_request=WatchProgressRequest()))
    world.cluster.run(2.5)
    (response,) = call.take()
    assert PERMISSION_REFUSED[1] in response.cancel_reason


def test_lock_waiter_must_log_in_when_auth_is_enabled(world: Secured):
    change(world, {"AuthDisable": api.AuthDisableRequest()})
    held = world.client.ask("Lock.Lock", LockRequest(b"l"))
    waiting = world.client.begin("Lock.Lock", LockRequest(b"l"))
    world.cluster.run(0.1)
    change(world, {"AuthEnable": api.AuthEnableRequest()})
    assert world.client.ask("Lock.Unlock", UnlockRequest(held.key), common_name="root").header
    world.cluster.run(0.1)
    assert waiting.ended == INVALID_TOKEN


def test_observer_sees_no_leader_after_a_password_change(world: Secured):
    grant = api.AuthRoleGrantPermissionRequest("r", Permission(Type.READ, b"e/", b"e0"))
    change(world, {"RoleGrantPermission": grant})
    call = world.client.begin("Election.Observe", LeaderRequest(b"e"), token=world.alice)
    world.cluster.run(0.1)
    change(world, NEW_PASSWORD)
    put(world, b"e/1")
    assert (call.messages, call.ended) == ([], LOG_IN_AGAIN)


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


def test_certificate_of_root_has_no_privileges_while_auth_is_disabled():
    world = secured()
    member = world.client.member
    tokens = SimpleTokens(member.server, member.v3_state.auth, 60)
    guard = Guard(member.server, member.v3_state, tokens, 60)
    assert (guard.is_root("", "root"), guard.is_root("", "alice")) == (True, False)
    change(world, {"AuthDisable": api.AuthDisableRequest()})
    assert not guard.is_root("", "root")
    assert guard.owner_of(world.root, "alice") == "alice", "tokens mean nothing now"
