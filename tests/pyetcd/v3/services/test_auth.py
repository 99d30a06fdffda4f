"""Users and permissions of the v3 API on a whole cluster."""

from functools import partial
from pathlib import Path
from typing import Any

import pytest

from pyetcd.config import JwtConfig
from pyetcd.protocol.messages.auth import Permission, Type, UserAddOptions
from pyetcd.protocol.messages.auth_service import (
    AuthDisableRequest,
    AuthEnableRequest,
    AuthenticateRequest,
    AuthRoleAddRequest,
    AuthRoleDeleteRequest,
    AuthRoleGetRequest,
    AuthRoleGrantPermissionRequest,
    AuthRoleListRequest,
    AuthRoleRevokePermissionRequest,
    AuthStatusRequest,
    AuthUserAddRequest,
    AuthUserChangePasswordRequest,
    AuthUserDeleteRequest,
    AuthUserGetRequest,
    AuthUserGrantRoleRequest,
    AuthUserListRequest,
    AuthUserRevokeRoleRequest,
)
from pyetcd.protocol.messages.election import CampaignRequest, LeaderRequest
from pyetcd.protocol.messages.lease import (
    LeaseGrantRequest,
    LeaseLeasesRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
)
from pyetcd.protocol.messages.lock import LockRequest, UnlockRequest
from pyetcd.protocol.messages.maintenance import (
    AlarmAction,
    AlarmRequest,
    AlarmType,
    SnapshotRequest,
)
from pyetcd.protocol.messages.rpc import (
    DeleteRangeRequest,
    LeaseKeepAliveRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
    WatchCancelRequest,
    WatchCreateRequest,
    WatchRequest,
)
from pyetcd.protocol.v3_errors import (
    AUTH_FAILED,
    AUTH_NOT_ENABLED,
    INVALID_TOKEN,
    OLD_AUTH_REVISION,
    PERMISSION_NOT_GIVEN,
    PERMISSION_REFUSED,
    UNAVAILABLE,
    UNKNOWN,
    USER_NAME_EMPTY,
)
from pyetcd.v3.machine.commands import ChangePassword, RevokePermission
from scripts.sim.records.v2_rights import hash_of
from tests.pyetcd.server.applied import change_auth
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client, RecordedCall, cut_off
from tests.pyetcd.v3.services.secured import LOGINS, REVOCATION, Secured, authenticate, secured

DENIED = (UNKNOWN, PERMISSION_REFUSED[1])

# ------------------------------------------------------------------------------ authentication


def test_only_the_correct_password_yields_a_token(caplog):
    client = secured().client
    assert authenticate(client, "alice", "secret") == AUTH_FAILED
    assert authenticate(client, "nobody", "pw") == AUTH_FAILED
    assert "incorrect password for user 'alice' from 127.0.0.1:1" in caplog.text
    assert "secret" not in caplog.text
    assert "nobody" not in caplog.text


def test_login_of_a_user_without_a_password_fails_like_that_of_an_unknown_user():
    world = secured()
    request = AuthUserAddRequest("eve", options=UserAddOptions(no_password=True))
    assert world.client.ask("Auth.UserAdd", request, token=world.root).header
    assert authenticate(world.client, "eve", "") == authenticate(world.client, "who") == AUTH_FAILED


@pytest.mark.parametrize("has_issuer", [False, True])
def test_authentication_without_passwords_causes_a_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, has_issuer: bool
):
    """Users can get certificates later, or have tokens of another issuer."""
    (tmp_path / "key").write_bytes(b"secret")
    jwt = JwtConfig("HS256", tmp_path / "key", 60) if has_issuer else None
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, jwt=jwt)
    options = UserAddOptions(no_password=True)
    assert client.ask("Auth.UserAdd", AuthUserAddRequest("root", options=options)).header
    assert client.ask("Auth.UserGrantRole", AuthUserGrantRoleRequest("root", "root")).header
    assert client.ask("Auth.AuthEnable", AuthEnableRequest()).header
    assert ("auth: no administrator has a password" in caplog.text) != has_issuer


def test_password_for_a_user_without_one_is_refused_until_the_user_is_added_again():
    world = secured()
    ask = partial(world.client.ask, token=world.root)
    change = AuthUserChangePasswordRequest("eve", "new")
    assert ask("Auth.UserAdd", AuthUserAddRequest("eve", options=UserAddOptions(True))).header
    assert "added without a password" in ask("Auth.UserChangePassword", change)[1]
    assert ask("Auth.UserDelete", AuthUserDeleteRequest("eve")).header
    assert ask("Auth.UserAdd", AuthUserAddRequest("eve", "old")).header
    assert ask("Auth.UserChangePassword", change).header
    assert isinstance(authenticate(world.client, "eve", "new"), str)


def test_empty_new_password_prevents_authentication():
    world = secured()
    request = AuthUserChangePasswordRequest("alice", "")
    assert world.client.ask("Auth.UserChangePassword", request, token=world.root).header
    assert authenticate(world.client, "alice", "") == AUTH_FAILED


def test_overlong_password_is_rejected():
    client = Client(cluster := SimulatedCluster(1), cluster.leader)
    assert client.ask("Auth.UserAdd", AuthUserAddRequest("a", 72 * "p")).header
    code, message = client.ask("Auth.UserAdd", AuthUserAddRequest("b", 73 * "p"))
    assert (code, message) == (UNKNOWN, "bcrypt: password length exceeds 72 bytes")


def test_authentication_fails_without_auth_or_leader():
    cluster = SimulatedCluster(3)
    client = Client(cluster, cluster.followers[0])
    assert authenticate(client, "root") == AUTH_NOT_ENABLED
    cluster.isolate(client.member)
    cluster.run(3)
    assert authenticate(client, "root") == cut_off(client.member)


def test_password_that_changes_during_its_check_is_refused():
    world = secured()
    call = world.client.begin("Auth.Authenticate", AuthenticateRequest("alice", "pw"))
    change = ChangePassword("alice", hash_of("new"))
    server = world.client.member.server
    # The login waits for a read index, and then starts its check.
    server.read_index(lambda _: server.propose(change, lambda _: None))
    world.cluster.run(0.1)
    assert call.ended == AUTH_FAILED
    assert authenticate(world.client, "alice", "new")


def test_password_check_survives_other_changes():
    """The token is in the log with the revision of users and roles, which has changed."""
    world = secured()
    call = world.client.begin("Auth.Authenticate", AuthenticateRequest("alice", "pw"))
    for number in range(10):
        request = AuthRoleAddRequest(f"r{number}")
        world.client.begin("Auth.RoleAdd", request, token=world.root)
        world.cluster.run(0.001)
    world.cluster.run(0.1)
    assert call.ended == "OK"


def test_check_is_cancelled_when_client_disconnects():
    world = secured()
    index = world.client.member.server.raft_index
    call = world.client.begin("Auth.Authenticate", AuthenticateRequest("alice", "pw"))
    world.cluster.run(0.001)
    call.cancel()
    world.cluster.run(0.1)
    assert world.client.member.server.raft_index == index


# -------------------------------------------------------------------------------------- tokens


@pytest.mark.slow
@pytest.mark.every_build
def test_new_token_is_valid_on_a_lagging_member():
    world = secured(3)
    follower = Client(world.cluster, world.cluster.followers[0])
    world.cluster.block(world.client.member, follower.member)
    token = authenticate(world.client, "alice")
    call = follower.begin("KV.Put", PutRequest(b"a"), token=token)
    world.cluster.run(0.1)
    assert call.ended is None
    world.cluster.heal()
    world.cluster.run(1)
    assert call.ended == "OK"


def test_token_is_valid_while_it_is_used():
    world = secured(token_seconds=2)
    for _ in range(5):
        world.cluster.run(1)
        assert world.client.ask("KV.Range", RangeRequest(b"a"), token=world.alice).header
    assert world.as_root(RangeRequest(b"a")) == INVALID_TOKEN
    world.cluster.run(2)
    error = world.client.ask("KV.Range", RangeRequest(b"a"), token=world.alice)
    assert error == INVALID_TOKEN


def test_token_is_renewed_after_a_renewal_has_failed():
    world = secured(token_seconds=10)
    member = world.client.member
    for is_full in (True, False):
        world.cluster.run(4)
        member.process.driver.disk_filled(full=is_full)
        assert world.client.ask("KV.Range", RangeRequest(b"a"), token=world.alice).header
        assert member.server.pending.failed > 0
    world.cluster.run(4)
    assert world.client.ask("KV.Range", RangeRequest(b"a"), token=world.alice).header


def test_frequent_requests_renew_a_token_rarely():
    world = secured()
    for seconds, renewals in ((29, 0), (2, 1)):
        world.cluster.run(seconds)
        index = world.client.member.server.raft_index
        for _ in range(100):
            world.client.begin("KV.Range", RangeRequest(b"a"), token=world.alice)
        world.cluster.run(0.1)
        assert world.client.member.server.raft_index == index + renewals


@pytest.fixture
def signed(tmp_path: Path) -> Secured:
    """A cluster with signed tokens."""
    key = tmp_path / "key"
    key.write_bytes(b"secret")
    return secured(jwt=JwtConfig("HS256", key, 60))


def test_signed_token_is_invalidated_by_password_change_user_deletion_or_auth_disable(
    signed: Secured,
):
    ask = signed.client.ask
    token = signed.alice

    def change(name: str, request: Any) -> None:
        assert ask(f"Auth.{name}", request, token=signed.root).header

    change("UserChangePassword", AuthUserChangePasswordRequest("alice", "new"))
    assert ask("KV.Range", RangeRequest(b"a"), token=token) == OLD_AUTH_REVISION
    assert ask("Lease.LeaseGrant", LeaseGrantRequest(60, 7), token=token).header
    # This would delete the keys of the lease.
    assert ask("Lease.LeaseRevoke", LeaseRevokeRequest(7), token=token) == OLD_AUTH_REVISION
    token = authenticate(signed.client, "alice", "new")
    assert ask("KV.Range", RangeRequest(b"a"), token=token).header
    change("UserDelete", AuthUserDeleteRequest("alice"))
    assert ask("KV.Range", RangeRequest(b"a"), token=token) == PERMISSION_REFUSED
    change("UserAdd", AuthUserAddRequest("alice", "new"))
    change("UserGrantRole", AuthUserGrantRoleRequest("alice", "r"))
    assert ask("KV.Put", PutRequest(b"a"), token=token) == OLD_AUTH_REVISION
    token = authenticate(signed.client, "alice", "new")
    change("AuthDisable", AuthDisableRequest())
    assert ask("Auth.AuthEnable", AuthEnableRequest()).header
    assert ask("KV.Put", PutRequest(b"a"), token=token) == OLD_AUTH_REVISION


# --------------------------------------------------------------------------------- permissions


def test_request_needs_user_with_permission():
    world = secured()
    ask = world.client.ask
    assert ask("KV.Put", PutRequest(b"a")) == USER_NAME_EMPTY
    assert ask("KV.Put", PutRequest(b"a"), token="nonsense") == INVALID_TOKEN
    assert ask("KV.Put", PutRequest(b"b"), token=world.alice) == PERMISSION_REFUSED
    assert ask("KV.Put", PutRequest(b"a"), token=world.alice).header.revision == 2
    assert ask("KV.Put", PutRequest(b"a"), authorization=f"Bearer {world.alice}").header
    assert ask("KV.Put", PutRequest(b"b"), token=world.root).header


def test_common_name_of_certificate_identifies_user():
    world = secured()
    ask = world.client.ask
    assert ask("KV.Put", PutRequest(b"a"), common_name="alice").header
    assert ask("KV.Put", PutRequest(b"b"), common_name="alice") == PERMISSION_REFUSED
    assert ask("KV.Put", PutRequest(b"a"), common_name="nobody") == PERMISSION_REFUSED
    assert ask("KV.Put", PutRequest(b"b"), common_name="alice", token=world.root).header


def test_permission_is_checked_again_when_a_write_is_applied():
    world = secured()
    world.client.begin("Auth.RoleRevokePermission", REVOCATION, token=world.root)
    put = world.client.begin("KV.Put", PutRequest(b"a"), token=world.alice)
    by_root = world.client.begin("KV.Put", PutRequest(b"a"), token=world.root)
    lease = world.client.begin("Lease.LeaseGrant", LeaseGrantRequest(60), token=world.alice)
    world.cluster.run(0.1)
    assert put.ended == PERMISSION_REFUSED
    assert [by_root.ended, lease.ended] == ["OK", "OK"]


def grants(world: Secured, count: int) -> list[RecordedCall]:
    """Begin as many changes at once on each member."""
    clients = [Client(world.cluster, member) for member in world.cluster.running()]
    calls = []
    for number in range(count):
        grant = AuthRoleGrantPermissionRequest("r", Permission(Type.READ, b"%d" % number))
        calls += [
            client.begin("Auth.RoleGrantPermission", grant, token=world.root) for client in clients
        ]
    return calls


@pytest.mark.slow
@pytest.mark.every_build
def test_concurrent_changes_need_few_entries_and_do_not_block_writes():
    world = secured(3)
    before = world.client.member.server.raft_index
    calls = grants(world, 100)
    put = world.client.begin("KV.Put", PutRequest(b"a"), token=world.alice)
    world.cluster.run(0.2)
    assert put.ended == "OK"
    world.cluster.run(4)
    assert {call.ended for call in calls} == {"OK"}
    assert world.client.member.server.raft_index - before < 1000


@pytest.mark.slow
@pytest.mark.every_build
def test_concurrent_changes_fail_without_a_leader():
    world = secured(3)
    calls = grants(world, 100)
    world.cluster.run(0.1)
    assert {call.ended for call in calls} > {None}
    for member in world.cluster.running():
        world.cluster.isolate(member)
    world.cluster.run(10)
    assert None not in {call.ended for call in calls}


def test_alarm_does_not_bypass_permission_checks():
    world = secured()
    alarm = AlarmRequest(AlarmAction.ACTIVATE, 1, AlarmType.NOSPACE)
    assert world.client.ask("Maintenance.Alarm", alarm, token=world.root).alarms
    deletion = DeleteRangeRequest(b"b")
    assert world.client.ask("KV.DeleteRange", deletion, token=world.alice) == PERMISSION_REFUSED


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("failure", [[], [RequestOp(request_put=PutRequest(b"a"))]])
def test_permission_is_checked_again_when_a_transaction_has_been_measured(failure):
    world = secured()
    world.client.store.put(PutRequest(b"z", bytes(40_000_000)))
    for number in range(300):
        world.client.store.put(PutRequest(b"b%d" % number))
    grant = AuthRoleGrantPermissionRequest("r", Permission(Type.READ, b"b", b"c"))
    assert world.client.ask("Auth.RoleGrantPermission", grant, token=world.root).header
    keys = RangeRequest(b"b", b"c", serializable=True)
    txn = TxnRequest(success=[RequestOp(request_range=keys)] * 2, failure=failure)
    token = authenticate(world.client, "alice")
    assert world.client.ask("KV.Txn", txn, token=token).succeeded
    call = world.client.begin("KV.Txn", txn, token=token)
    change_auth(world.client.member.v3_state.auth, RevokePermission("r", b"b", b"c"), 0)
    world.cluster.run(0.1)
    assert call.ended == PERMISSION_REFUSED


def test_read_on_lagging_member_respects_earlier_revocation():
    world = secured(3)
    follower = Client(world.cluster, world.cluster.followers[0])
    world.cluster.block(world.client.member, follower.member)
    assert world.client.ask("Auth.RoleRevokePermission", REVOCATION, token=world.root).header
    call = follower.begin("KV.Range", RangeRequest(b"a"), token=world.alice)
    world.cluster.heal()
    world.cluster.run(1)
    assert call.ended == PERMISSION_REFUSED


@pytest.mark.slow
@pytest.mark.every_build
def test_snapshot_of_lagging_member_respects_earlier_revocation():
    world = secured(3)
    grant = AuthUserGrantRoleRequest("alice", "root")
    assert world.client.ask("Auth.UserGrantRole", grant, token=world.root).header
    world.cluster.run(1)
    follower = Client(world.cluster, world.cluster.followers[0])
    world.cluster.block(world.client.member, follower.member)
    revoke = AuthUserRevokeRoleRequest("alice", "root")
    assert world.client.ask("Auth.UserRevokeRole", revoke, token=world.root).header
    call = follower.begin("Maintenance.Snapshot", SnapshotRequest(), token=world.alice)
    world.cluster.heal()
    world.cluster.run(1)
    assert call.ended == PERMISSION_REFUSED


def test_permission_is_checked_again_after_hashing_a_password():
    world = secured()
    grant = AuthUserGrantRoleRequest("alice", "root")
    assert world.client.ask("Auth.UserGrantRole", grant, token=world.root).header
    add = world.client.begin("Auth.UserAdd", AuthUserAddRequest("eve", "pw"), token=world.alice)
    revoke = AuthUserRevokeRoleRequest("alice", "root")
    world.client.begin("Auth.UserRevokeRole", revoke, token=world.root)
    world.cluster.run(0.1)
    assert add.ended == PERMISSION_REFUSED


# ------------------------------------------------------------------------------------- streams


def watch(key: bytes) -> WatchRequest:
    return WatchRequest(create_request=WatchCreateRequest(key))


@pytest.mark.parametrize(
    ("key", "token", "reason"),
    [
        (b"a", "", "InvalidArgument desc = etcdserver: user name is empty"),
        (b"a", "x", "Unauthenticated desc = etcdserver: invalid auth token"),
        (b"b", "alice", "PermissionDenied desc = etcdserver: permission denied"),
    ],
)
def test_watch_without_permission_is_refused_with_reason(key, token, reason):
    world = secured()
    token = world.alice if token == "alice" else token
    call, requests = world.client.open("Watch.Watch", token=token)
    requests.on_message(watch(key))
    world.cluster.run(0.1)
    (message,) = call.take()
    assert (message.watch_id, message.created, message.canceled) == (-1, True, True)
    assert message.cancel_reason == f"rpc error: code = {reason}"


def test_watch_responses_stay_in_order_although_rejections_take_longer():
    world = secured()
    call, requests = world.client.open("Watch.Watch", token=world.alice)
    before = call.held_bytes
    for first in (0, 2):
        for key in (b"b", b"a", b"b", b"b", b"a"):
            requests.on_message(watch(key))
        for watch_id in (first, first + 1):
            requests.on_message(WatchRequest(cancel_request=WatchCancelRequest(watch_id)))
        world.cluster.run(1)
        ids = [response.watch_id for response in call.take()]
        assert ids == [-1, first, -1, -1, first + 1, first, first + 1]
        assert call.held_bytes == before


@pytest.mark.slow
@pytest.mark.every_build
def test_member_without_leader_never_returns_permission_denied():
    world = secured(servers=3)
    client = Client(world.cluster, world.cluster.followers[0])
    world.cluster.isolate(client.member)
    # The cluster could have given alice this permission meanwhile.
    request = RangeRequest(b"b", serializable=True)
    assert client.ask("KV.Range", request, token=world.alice) == cut_off(client.member)
    call, requests = client.open("Watch.Watch", token=world.alice)
    requests.on_message(watch(b"b"))
    world.cluster.run(10)
    assert call.ended == cut_off(client.member)


def test_open_watch_keeps_its_token_valid():
    world = secured(token_seconds=3)
    _, requests = world.client.open("Watch.Watch", token=world.alice)
    world.cluster.run(10)
    assert world.client.ask("KV.Range", RangeRequest(b"a"), token=world.alice).header
    requests.on_cancel()
    world.cluster.run(4)
    error = world.client.ask("KV.Range", RangeRequest(b"a"), token=world.alice)
    assert error == INVALID_TOKEN


def test_watch_is_cancelled_when_its_permission_is_revoked():
    world = secured()
    call, requests = world.client.open("Watch.Watch", token=world.alice)
    requests.on_message(watch(b"a"))
    role = AuthRoleAddRequest("q")
    for request, count in ((role, 1), (REVOCATION, 0)):
        call.take()
        method = "RoleAdd" if request is role else "RoleRevokePermission"
        assert world.client.ask(f"Auth.{method}", request, token=world.root).header
        assert world.client.ask("KV.Put", PutRequest(b"a"), token=world.root).header
        (message,) = call.take()
        assert (len(message.events), message.canceled) == (count, not count)
    reason = "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
    assert message.cancel_reason == reason


@pytest.mark.parametrize("common_name", ["", "not a user"])
def test_watch_must_log_in_when_auth_is_enabled(common_name):
    world = secured()
    assert world.client.ask("Auth.AuthDisable", AuthDisableRequest(), token=world.root).header
    call, requests = world.client.open("Watch.Watch", common_name)
    requests.on_message(watch(b"a"))
    call.take()
    assert world.client.ask("Auth.AuthEnable", AuthEnableRequest()).header
    root = authenticate(world.client, "root")
    assert world.client.ask("KV.Put", PutRequest(b"a"), token=root).header
    assert (call.messages, call.ended[0]) == ([], UNAVAILABLE)


@pytest.mark.sampled
@pytest.mark.every_build
@pytest.mark.parametrize("header", ["token", "authorization"])
def test_watch_continues_on_a_member_that_learns_late_that_auth_is_enabled(header):
    world = secured(3)
    assert world.client.ask("Auth.AuthDisable", AuthDisableRequest(), token=world.root).header
    world.cluster.run(1)
    follower = Client(world.cluster, world.cluster.followers[0])
    world.cluster.block(world.client.member, follower.member)
    assert world.client.ask("Auth.AuthEnable", AuthEnableRequest()).header
    token = authenticate(world.client, "alice")
    call, requests = follower.open("Watch.Watch", **{header: token})
    requests.on_message(watch(b"a"))
    world.cluster.heal()
    world.cluster.run(1)
    assert world.client.ask("KV.Put", PutRequest(b"a"), token=token).header
    world.cluster.run(1)
    created, changed = call.take()
    assert created.created
    assert len(changed.events) == 1


@pytest.mark.slow
@pytest.mark.every_build
def test_watch_fails_if_member_cannot_learn_whether_auth_is_enabled():
    world = secured(3)
    assert world.client.ask("Auth.AuthDisable", AuthDisableRequest(), token=world.root).header
    world.cluster.run(1)
    follower = Client(world.cluster, world.cluster.followers[0])
    world.cluster.isolate(follower.member)
    assert world.client.ask("Auth.AuthEnable", AuthEnableRequest()).header
    call, requests = follower.open("Watch.Watch", token=authenticate(world.client, "alice"))
    requests.on_message(watch(b"a"))
    world.cluster.run(10)
    # Without a user, the watch would end later with "user name is empty".
    assert call.ended == cut_off(follower.member)


def test_watch_with_certificate_continues_when_auth_is_enabled():
    world = secured()
    assert world.client.ask("Auth.AuthDisable", AuthDisableRequest(), token=world.root).header
    call, requests = world.client.open("Watch.Watch", common_name="alice")
    requests.on_message(watch(b"a"))
    assert world.client.ask("Auth.AuthEnable", AuthEnableRequest()).header
    assert world.client.ask("KV.Put", PutRequest(b"a"), common_name="alice").header
    assert [len(response.events) for response in call.take()] == [0, 1]


@pytest.mark.slow
@pytest.mark.every_build
def test_watch_is_not_created_if_its_client_disconnects_during_the_check():
    world = secured(3)
    follower = Client(world.cluster, world.cluster.followers[0])
    world.cluster.block(world.client.member, follower.member)
    token = authenticate(world.client, "alice")
    call, requests = follower.open("Watch.Watch", token=token)
    requests.on_message(watch(b"a"))
    requests.on_cancel()
    world.cluster.heal()
    world.cluster.run(1)
    assert call.take() == []
    assert follower.store._watchers.are_none


def test_lease_is_renewed_only_by_users_who_may_change_its_keys():
    world = secured()
    ask = world.client.ask
    assert ask("Lease.LeaseGrant", LeaseGrantRequest(60, 7), token=world.alice).header
    call, requests = world.client.open("Lease.LeaseKeepAlive", token=world.alice)
    # The renewal is applied after an unrelated change.
    requests.on_message(LeaseKeepAliveRequest(7))
    world.client.begin("Auth.RoleAdd", AuthRoleAddRequest("q"), token=world.root)
    world.cluster.run(0.1)
    assert [message.TTL for message in call.take()] == [60]
    assert ask("KV.Put", PutRequest(b"b", lease=7), token=world.root).header
    requests.on_message(LeaseKeepAliveRequest(7))
    world.cluster.run(0.1)
    assert call.ended == PERMISSION_REFUSED


@pytest.mark.slow
@pytest.mark.every_build
def test_permission_for_lease_covers_keys_that_a_lagging_member_does_not_know():
    world = secured(3)
    follower = Client(world.cluster, world.cluster.followers[0])
    ask = world.client.ask
    assert ask("Lease.LeaseGrant", LeaseGrantRequest(60, 7), token=world.root).header
    world.cluster.run(0.1)
    world.cluster.block(world.client.member, follower.member)
    assert ask("KV.Put", PutRequest(b"secret", lease=7), token=world.root).header
    calls = [
        follower.begin(f"Lease.{name}", request, token=world.alice)
        for name, request in (
            ("LeaseRevoke", LeaseRevokeRequest(7)),
            ("LeaseTimeToLive", LeaseTimeToLiveRequest(7, keys=True)),
            ("LeaseLeases", LeaseLeasesRequest()),
        )
    ]
    world.cluster.heal()
    world.cluster.run(1)
    assert [call.ended for call in calls] == [PERMISSION_REFUSED] * 3
    assert ask("Lease.LeaseRevoke", LeaseRevokeRequest(7), token=world.root).header


@pytest.mark.sampled
@pytest.mark.every_build
@pytest.mark.parametrize("login", LOGINS)
def test_lease_revocation_respects_a_key_that_is_attached_just_before_it(login):
    world = secured()
    world.client.member.server.cluster.command_version = 1  # Its entries name no user.
    world.as_root(AuthRoleGrantPermissionRequest("r", Permission(Type.READ, b"secret")))
    assert world.client.ask("Lease.LeaseGrant", LeaseGrantRequest(60, 7), token=world.alice).header
    world.client.begin("KV.Put", PutRequest(b"secret", lease=7), token=world.root)
    error = world.client.ask("Lease.LeaseRevoke", LeaseRevokeRequest(7), **world.credentials(login))
    assert error == PERMISSION_REFUSED
    assert world.client.store.keys.get(b"secret")


def test_lock_needs_permission_for_its_keys():
    world = secured()
    range_of_locks = Permission(Type.READWRITE, b"l/", b"l0")
    grant = AuthRoleGrantPermissionRequest("r", range_of_locks)
    assert world.client.ask("Auth.RoleGrantPermission", grant, token=world.root).header
    refused = (UNKNOWN, PERMISSION_REFUSED[1])
    assert world.client.ask("Lock.Lock", LockRequest(b"m"), token=world.alice) == refused
    lock = world.client.ask("Lock.Lock", LockRequest(b"l"), token=world.alice)
    assert lock.key.startswith(b"l/")
    assert world.client.ask("Lock.Unlock", UnlockRequest(lock.key)) == (UNKNOWN, USER_NAME_EMPTY[1])
    assert world.client.ask("Lock.Unlock", UnlockRequest(lock.key), token=world.alice).header


@pytest.mark.parametrize(
    ("method", "message"),
    [("Lock.Lock", LockRequest(b"l")), ("Election.Campaign", CampaignRequest(b"l"))],
)
@pytest.mark.parametrize(
    ("name", "change", "error"),
    [
        ("RoleRevokePermission", AuthRoleRevokePermissionRequest("r", b"l/", b"l0"), DENIED),
        (
            "RoleGrantPermission",
            AuthRoleGrantPermissionRequest("r", Permission(Type.READ, b"l/", b"l0")),
            DENIED,
        ),
        ("UserDelete", AuthUserDeleteRequest("alice"), DENIED),
        ("UserChangePassword", AuthUserChangePasswordRequest("alice", "new"), INVALID_TOKEN),
        ("UserChangePassword", AuthUserChangePasswordRequest("bob", "new"), None),
    ],
)
def test_waiter_needs_permission_when_it_acquires_the_lock(method, message, name, change, error):
    world = secured()
    ask = partial(world.client.ask, token=world.root)
    locks = Permission(Type.READWRITE, b"l/", b"l0")
    assert ask("Auth.RoleGrantPermission", AuthRoleGrantPermissionRequest("r", locks)).header
    assert ask("Auth.UserAdd", AuthUserAddRequest("bob", "pw")).header
    held = ask("Lock.Lock", LockRequest(b"l"))
    waiting = world.client.begin(method, message, token=world.alice)
    world.cluster.run(0.1)
    assert ask("Lease.LeaseGrant", LeaseGrantRequest(3600, 7)).header
    behind = world.client.begin("Lock.Lock", LockRequest(b"l", 7), token=world.root)
    world.cluster.run(0.1)
    assert ask(f"Auth.{name}", change).header
    assert ask("Lock.Unlock", UnlockRequest(held.key)).header
    world.cluster.run(0.1)
    if error is None:
        assert (waiting.ended, behind.ended) == ("OK", None)
    else:
        assert waiting.ended == error
        assert behind.ended == "OK"


@pytest.mark.sampled
@pytest.mark.every_build
@pytest.mark.parametrize("is_retry_early", [False, True])
def test_retry_of_a_refused_waiter_is_the_only_holder(is_retry_early):
    world = secured(3)
    ask, begin = partial(world.client.ask, token=world.root), world.client.begin
    locks = Permission(Type.READWRITE, b"l/", b"l0")
    assert ask("Auth.RoleGrantPermission", AuthRoleGrantPermissionRequest("r", locks)).header
    assert ask("Lease.LeaseGrant", LeaseGrantRequest(60, 7)).header
    held = ask("Lock.Lock", LockRequest(b"l"))

    def lock(lease, token):
        call = begin("Lock.Lock", LockRequest(b"l", lease), token=token)
        world.cluster.run(0.1)
        return call

    refused, behind = lock(7, world.alice), lock(0, world.root)
    assert ask("Auth.UserChangePassword", AuthUserChangePasswordRequest("alice", "new")).header
    token = authenticate(world.client, "alice", "new")
    retry = lock(7, token) if is_retry_early else None
    assert ask("Lock.Unlock", UnlockRequest(held.key)).header
    world.cluster.run(0.1)
    retry = retry or lock(7, token)
    assert refused.ended[1].endswith("invalid auth token")
    # A late retry has lost its place, because the refused call has withdrawn the key.
    first, second = (retry, behind) if is_retry_early else (behind, retry)
    assert (first.ended, second.ended) == ("OK", None)
    assert ask("Lock.Unlock", UnlockRequest(first.messages[0].key)).header
    world.cluster.run(0.1)
    assert second.ended == "OK"


def test_unlock_needs_only_write_permission():
    world = secured()
    ask = partial(world.client.ask, token=world.root)
    locks = Permission(Type.WRITE, b"l/", b"l0")
    assert ask("Auth.RoleGrantPermission", AuthRoleGrantPermissionRequest("r", locks)).header
    allowed, other = (ask("Lock.Lock", LockRequest(name)).key for name in (b"l", b"m"))
    refused = (UNKNOWN, PERMISSION_REFUSED[1])
    assert world.client.ask("Lock.Unlock", UnlockRequest(other), token=world.alice) == refused
    assert world.client.ask("Lock.Unlock", UnlockRequest(allowed), token=world.alice).header
    assert [kv.key for kv in ask("KV.Range", RangeRequest(b"l", b"n")).kvs] == [other]


def test_lock_is_granted_after_the_token_has_expired_during_the_wait():
    world = secured(token_seconds=5)
    held = world.client.ask("Lock.Lock", LockRequest(b"l"), token=world.root)
    waiting = world.client.begin("Lock.Lock", LockRequest(b"l"), token=world.root)
    world.cluster.run(20)
    token = authenticate(world.client, "root")
    assert world.client.ask("Lock.Unlock", UnlockRequest(held.key), token=token).header
    world.cluster.run(0.1)
    assert waiting.ended == "OK"


def test_observer_with_certificate_continues_when_auth_is_enabled():
    world = secured()
    assert world.client.ask("Auth.AuthDisable", AuthDisableRequest(), token=world.root).header
    observer = world.client.begin("Election.Observe", LeaderRequest(b"e"), common_name="root")
    assert world.client.ask("Auth.AuthEnable", AuthEnableRequest()).header
    campaign = CampaignRequest(b"e", value=b"v")
    assert world.client.ask("Election.Campaign", campaign, common_name="root").leader
    assert [response.kv.value for response in observer.messages] == [b"v"]


def test_observer_sees_no_leader_after_revocation():
    world = secured()
    elections = Permission(Type.READ, b"e/", b"e0")
    grant = AuthRoleGrantPermissionRequest("r", elections)
    assert world.client.ask("Auth.RoleGrantPermission", grant, token=world.root).header
    observer = world.client.begin("Election.Observe", LeaderRequest(b"e"), token=world.alice)
    revocation = AuthRoleRevokePermissionRequest("r", b"e/", b"e0")
    assert world.client.ask("Auth.RoleRevokePermission", revocation, token=world.root).header
    campaign = CampaignRequest(b"e", value=b"secret")
    assert world.client.ask("Election.Campaign", campaign, token=world.root).leader
    assert observer.messages == []
    assert observer.ended == (UNKNOWN, PERMISSION_REFUSED[1])


# ----------------------------------------------------------------------------- users and roles


def test_users_and_roles_are_listed_by_name():
    world = secured()
    ask = world.client.ask
    assert ask("Auth.UserList", AuthUserListRequest(), token=world.root).users == ["alice", "root"]
    assert ask("Auth.RoleAdd", AuthRoleAddRequest("root"), token=world.root).header
    assert ask("Auth.RoleList", AuthRoleListRequest(), token=world.root).roles == ["r", "root"]
    assert ask("Auth.UserGet", AuthUserGetRequest("alice"), token=world.root).roles == ["r"]
    role = ask("Auth.RoleGet", AuthRoleGetRequest("r"), token=world.alice)
    assert role.perm == [Permission(Type.READWRITE, b"a")]
    role = ask("Auth.RoleGet", AuthRoleGetRequest("root"), token=world.root)
    assert role.perm == [Permission(Type.READWRITE, b"", b"\0")]
    status = ask("Auth.AuthStatus", AuthStatusRequest(), token=world.root)
    assert (status.enabled, status.authRevision) == (True, 8)


def test_unknown_user_and_role_are_errors():
    client = Client(cluster := SimulatedCluster(1), cluster.leader)
    for name, request, message in (
        ("UserGet", AuthUserGetRequest("a"), "etcdserver: user name not found"),
        ("UserDelete", AuthUserDeleteRequest("a"), "etcdserver: user name not found"),
        ("RoleGet", AuthRoleGetRequest("a"), "etcdserver: role name not found"),
        ("RoleDelete", AuthRoleDeleteRequest("a"), "etcdserver: role name not found"),
        ("RoleGrantPermission", AuthRoleGrantPermissionRequest("a"), PERMISSION_NOT_GIVEN[1]),
    ):
        assert client.ask(f"Auth.{name}", request)[1] == message


def test_log_records_changes_without_passwords(caplog):
    caplog.set_level("INFO")
    world = secured()
    request = AuthUserChangePasswordRequest("alice", "topsecret")
    assert world.client.ask("Auth.UserChangePassword", request, token=world.root).header
    lines = [record.message for record in caplog.records if record.message.startswith("auth: ")]
    assert lines[:2] == ["auth: added user 'root'", "auth: granted user 'root' the role 'root'"]
    assert lines[-1] == "auth: changed the password of user 'alice'"
    assert not any("hash" in line or "topsecret" in line for line in lines)
