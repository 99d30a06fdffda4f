"""After any two events, a token and its open watch have the access that a simple model predicts."""

from contextlib import nullcontext
from dataclasses import dataclass
from hashlib import blake2b
from itertools import product
from unittest.mock import Mock

import pytest

from pyetcd.config import JwtConfig
from pyetcd.protocol.messages import auth_service as api
from pyetcd.protocol.messages import rpc
from pyetcd.protocol.messages.auth import Permission, Type, UserAddOptions
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.v3.machine.commands import ChangePassword
from pyetcd.v3.machine.users import MAX_NAME_BYTES, V3Auth
from pyetcd.v3.services.tokens import SimpleTokens
from pyetcd.v3.store.leases import MAX_TTL, NANOSECONDS
from tests.pyetcd.server.applied import change_auth
from tests.pyetcd.v3.services.secured import REVOCATION, Secured, authenticate, secured

JOIN = api.AuthUserGrantRoleRequest("alice", "r")


def grant(kind: Type) -> api.AuthRoleGrantPermissionRequest:
    return api.AuthRoleGrantPermissionRequest("r", Permission(kind, b"a"))


@dataclass
class Model:
    is_logged_in: bool = True
    has_role: bool = True
    permission: Type | None = Type.READWRITE

    def allows(self, kind: Type) -> bool:
        return self.is_logged_in and self.has_role and self.permission in (kind, Type.READWRITE)


# The requests of each event, and what it changes in the model
EVENTS = {
    "new password": ([api.AuthUserChangePasswordRequest("alice", "new")], {"is_logged_in": False}),
    "no password": ([api.AuthUserChangePasswordRequest("alice", "")], {"is_logged_in": False}),
    "new user": (
        [api.AuthUserDeleteRequest("alice"), api.AuthUserAddRequest("alice", "other"), JOIN],
        {"is_logged_in": False, "has_role": True},
    ),
    "other user": ([api.AuthUserAddRequest("bob", "pw"), api.AuthUserDeleteRequest("bob")], {}),
    "new role": (
        [api.AuthRoleDeleteRequest("r"), api.AuthRoleAddRequest("r"), grant(Type.READWRITE)],
        {"has_role": False, "permission": Type.READWRITE},
    ),
    "join": ([JOIN], {"has_role": True}),
    "leave": ([api.AuthUserRevokeRoleRequest("alice", "r")], {"has_role": False}),
    "revoke": ([REVOCATION], {"permission": None}),
    "read only": ([grant(Type.READ)], {"permission": Type.READ}),
    "write only": ([grant(Type.WRITE)], {"permission": Type.WRITE}),
    "off and on": ([api.AuthDisableRequest(), api.AuthEnableRequest()], {"is_logged_in": False}),
}


def check(world: Secured, model: Model) -> None:
    read = world.client.ask("KV.Range", rpc.RangeRequest(b"a"), token=world.alice)
    write = world.client.ask("KV.Put", rpc.PutRequest(b"a"), token=world.alice)
    assert isinstance(read, rpc.RangeResponse) == model.allows(Type.READ)
    assert isinstance(write, rpc.PutResponse) == model.allows(Type.WRITE)


@pytest.mark.sampled
@pytest.mark.parametrize("first", EVENTS)
@pytest.mark.parametrize("is_signed", [False, True])
def test_token_follows_every_pair_of_changes_to_its_user(first, is_signed, tmp_path):
    (key := tmp_path / "key").write_bytes(b"secret")
    world = secured(jwt=JwtConfig("HS256", key, 600) if is_signed else None)
    for pair in product([first], EVENTS):
        for request in (
            api.AuthUserChangePasswordRequest("alice", "pw"),
            JOIN,
            grant(Type.READWRITE),
        ):
            world.as_root(request)
        world.alice, model = authenticate(world.client, "alice"), Model()
        watch, stream = world.client.open("Watch.Watch", token=world.alice)
        stream.on_message(rpc.WatchRequest(rpc.WatchCreateRequest(b"a")))
        check(world, model)  # This also fills the caches.
        is_watching = True
        for event in pair:
            requests, changes = EVENTS[event]
            for request in requests:
                world.as_root(request)
            vars(model).update(changes)
            if event == "off and on":  # A stream outlives its token, but not its password.
                world.root = authenticate(world.client, "root")
            elif "is_logged_in" in changes:
                is_watching = False
            is_watching &= Model(True, model.has_role, model.permission).allows(Type.READ)
            watch.take()
            world.as_root(rpc.PutRequest(b"a"))
            check(world, model)
            assert any(response.events for response in watch.take()) == is_watching, pair
        stream.on_cancel()


@pytest.mark.slow
@pytest.mark.parametrize("is_signed", [False, True])
def test_token_is_root_outside_the_v3_api_exactly_if_it_is_root_inside(is_signed, tmp_path):
    (key := tmp_path / "key").write_bytes(b"secret")
    jwt = JwtConfig("HS256", key, 600) if is_signed else None
    demotion = [api.AuthUserRevokeRoleRequest("alice", "root")]
    for requests in (demotion, *(requests for requests, _ in EVENTS.values())):
        world = secured(jwt=jwt)
        world.as_root(api.AuthUserGrantRoleRequest("alice", "root"))
        token = authenticate(world.client, "alice")
        for request in requests:
            world.as_root(request)
        response = world.client.ask("Auth.UserList", api.AuthUserListRequest(), token=token)
        is_root = isinstance(response, api.AuthUserListResponse)
        # A token takes precedence over a certificate.
        for header, name in product([token, f"Bearer {token}"], ["", "root"]):
            assert world.client.guard.is_root(header, name) == is_root, requests
            request = Mock(header={b"authorization": header.encode()}.get, common_name=name)
            assert is_signed or world.client.member.v3_api.is_root(request) == is_root
    for header, name in product([None, b"\xff"], ["", "root"]):
        request = Mock(header={b"authorization": header}.get, common_name=name)
        assert world.client.member.v3_api.is_root(request) == ((header, name) == (None, "root"))


@pytest.mark.sources_only("replaces the server of a member")
@pytest.mark.parametrize("ttl", [100, 2 * MAX_TTL])
@pytest.mark.parametrize("percent", [0, 10, 11, 99, 100, 101])
def test_token_is_renewed_once_after_a_tenth_of_its_ttl_and_refused_after_all_of_it(ttl, percent):
    """The log may take longer to remove the token, for example without a leader."""
    auth, issued, proposed = V3Auth(), [], []
    auth.add_user("alice", "hash")
    server = Mock(propose=lambda command, done: done(change_auth(auth, command)))
    server.cluster_time = lambda: 0
    tokens = SimpleTokens(server, auth, ttl)
    tokens.issue("alice", issued.append)
    server.propose = lambda command, _: proposed.append(command)
    server.cluster_time = lambda: min(ttl, MAX_TTL) * NANOSECONDS * percent // 100
    for token in issued * 2:
        with pytest.raises(V3Error) if percent >= 100 else nullcontext():
            assert tokens.identify(token).user == "alice"
    assert len(proposed) == (10 < percent < 100)
    # Members of other releases must find the same digest.
    assert [*auth.tokens] == [blake2b(issued[0].encode(), digest_size=32).digest()]


@pytest.mark.sampled
def test_new_user_can_log_in_if_the_name_fits_and_the_options_allow_a_password():
    world = secured()
    options = {"a": None, "b": UserAddOptions(False), "c": UserAddOptions(no_password=True)}
    for letter, size in product(options, (MAX_NAME_BYTES, MAX_NAME_BYTES + 1)):
        world.as_root(api.AuthUserAddRequest(letter * size, "pw", options[letter]))
        has_token = isinstance(authenticate(world.client, letter * size), str)
        assert has_token == (size == MAX_NAME_BYTES and letter != "c")


@pytest.mark.sources_only("replaces the server of a member")
def test_flood_of_logins_shares_a_token_instead_of_evicting_those_of_others(monkeypatch):
    monkeypatch.setattr("pyetcd.v3.services.tokens._SHARED_FROM", 5)
    auth = V3Auth()
    server = Mock(propose=lambda command, done: done(change_auth(auth, command)))
    server.cluster_time.return_value = 0
    tokens = SimpleTokens(server, auth, 100)

    def log_in(user: str, count: int) -> set[str]:
        issued: list[str] = []
        for _ in range(count):
            tokens.issue(user, issued.append)
        assert [tokens.owner(token) for token in issued] == [user] * count
        return set(issued)

    for user in "alice", "bob":
        auth.add_user(user, "hash")
    flood = log_in("alice", 20)
    assert len(flood) == len(auth.tokens) == 5
    assert len(log_in("bob", 3)) == 1
    server.cluster_time.return_value = 10 * NANOSECONDS
    assert len(log_in("alice", 3) - flood) == 1
    change_auth(auth, ChangePassword("alice", "new"))
    assert len(log_in("alice", 3)) == 3
