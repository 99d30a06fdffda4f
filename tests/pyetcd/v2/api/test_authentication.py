"""Password checks, sessions and permissions."""

import gc
from itertools import product

import pytest

from pyetcd.v2.api.sessions import read_credential
from pyetcd.v2.commands import CreateUser, DeleteUser, EnableAuth, UpdateRole, UpdateUser
from pyetcd.v3.machine import commands as v3
from tests.pyetcd.server.applied import change_auth
from tests.pyetcd.v2.api.auth_world import EVERYTHING, AuthWorld, hash_of


def world_with_joe() -> AuthWorld:
    """Return a world where joe has all permissions, and guests have none."""
    world = AuthWorld().with_role("all", *EVERYTHING).with_user("joe", "all")
    return world.enabled()


def status(world: AuthWorld, who: str | None, method: str = "GET", path: str = "/a") -> int:
    """Read a missing key; return 404 if it is permitted."""
    body = b"value=1" if method == "PUT" else b""
    return world.ask(method, f"/v2/keys{path}", body, who).status


# --------------------------------------------------------------------------------- credentials


@pytest.mark.parametrize(
    ("header", "credential"),
    [
        (b"Basic dTpw", ("u", b"p")),
        (b"basic dTpw", ("u", b"p")),
        (b"Basic dTpwOnE=", ("u", b"p:q")),
        (b"Basic Og==", ("", b"")),
        (b"Basic dT\r\npw", ("u", b"p")),
        (b"Basic /zr/", ("\udcff", b"\xff")),
        (b"Basic  dTpw", None),
        (b"Basic dTpw=", None),
        (b"Basic dTpw==", None),
        (b"Basic dTp", None),
        (b"Basic dTp\xff", None),
        (b"Basic dXA=", None),
        (b"Basic", None),
        (b"Basic ", None),
        (b"Bearer dTpw", None),
        (b"dTpw", None),
    ],
)
def test_credential_is_parsed_as_in_go(header, credential):
    assert read_credential(header) == credential


def test_valid_password_is_checked_once():
    world = world_with_joe()
    assert status(world, "joe") == 404
    assert status(world, "joe", "PUT") == 201
    assert world.passwords.checked == [b"pw-joe"]


def test_simultaneous_requests_share_a_password_check():
    world = world_with_joe()
    wires = [world.begin("GET", "/v2/keys/a", who="joe") for _ in range(3)]
    assert world.passwords.checked == [b"pw-joe"]
    world.settle()
    assert [wire.response().status for wire in wires] == [404, 404, 404]


@pytest.mark.parametrize("who", ["joe:wrong", "joe:"])
def test_wrong_password_is_checked_every_time(who, caplog):
    world = world_with_joe()
    for tries in (1, 2):
        assert status(world, who) == 401
        assert len(world.passwords.checked) == tries
    assert not world.guard.sessions._checks
    assert not world.guard.sessions._sessions
    assert caplog.messages == ["auth: incorrect password for user 'joe'"] * 2
    assert status(world, "joe") == 404


def test_unknown_user_costs_a_password_check(caplog):
    """Otherwise the time of an answer would reveal which users exist."""
    world = world_with_joe()
    assert status(world, "nobody:secret") == 401
    assert world.passwords.checked == [b"secret"]
    assert caplog.messages == []


@pytest.mark.parametrize(
    ("address", "origin"),
    [
        (("10.0.0.1", 9), "10.0.0.1"),
        (("::ffff:10.0.0.1", 9, 0, 0), "10.0.0.1"),
        (("2001:db8::1", 9, 0, 0), "20010db800000000"),
        (("fe80::1%eth0", 9, 0, 2), "fe80000000000000"),
        ("", ""),
    ],
)
def test_password_checks_are_scheduled_fairly_by_address_and_user(address, origin):
    world = world_with_joe()
    for who in ("joe:wrong", "nobody:x", "somebody:x"):
        world.begin("GET", "/v2/keys/a", who=who, peer=address)
    assert world.passwords.requesters == [(origin, "joe"), (origin, ""), (origin, "")]


@pytest.mark.parametrize("header", ["Bearer x", "Basic %%%"])
def test_malformed_credential_is_refused_without_check(header):
    world = AuthWorld().enabled(guests=True)
    wire = world.begin("GET", "/v2/keys/a", headers=(f"Authorization: {header}",))
    assert wire.response().status == 401
    assert world.passwords.checked == []
    assert status(world, None) == 404


def test_empty_authorization_means_guest():
    world = AuthWorld().enabled(guests=True)
    wire = world.begin("GET", "/v2/keys/a", headers=("Authorization: ",))
    assert wire.response().status == 404


# ------------------------------------------------------------------------- what changes counts


def test_old_password_is_refused_after_change():
    world = world_with_joe()
    assert status(world, "joe") == 404
    world.other(UpdateUser("joe", hash_of(b"new"), (), ()))
    assert status(world, "joe") == 401
    assert status(world, "joe:new") == 404


def test_equal_password_with_new_hash_is_checked_again():
    world = world_with_joe()
    assert status(world, "joe") == 404
    world.other(DeleteUser("joe"))
    assert status(world, "joe") == 401
    world.other(CreateUser("joe", hash_of(b"pw-joe"), ("all",), False))
    assert status(world, "joe") == 404
    assert len(world.passwords.checked) == 3


def test_password_changed_during_check_is_refused():
    world = world_with_joe()
    wire = world.begin("GET", "/v2/keys/a", who="joe")
    world.other(UpdateUser("joe", hash_of(b"new"), (), ()))
    world.settle()
    assert wire.response().status == 401


def test_session_has_current_permissions():
    world = world_with_joe()
    assert status(world, "joe", "PUT") == 201
    world.other(UpdateRole("all", (), (), (), ("/*",)))
    assert status(world, "joe", "PUT") == 401
    assert status(world, "joe") == 200
    world.other(UpdateUser("joe", "", (), ("all",)))
    assert status(world, "joe") == 401
    world.other(UpdateUser("joe", "", ("root",), ()))
    assert status(world, "joe", "PUT") == 200
    assert world.passwords.checked == [b"pw-joe"]


def test_directory_permission_reveals_values_in_its_listing():
    """etcd shows them, too, although the keys themselves cannot be read."""
    world = AuthWorld().with_role("lister", ("/d",), ()).with_user("joe", "lister")
    world.with_role("all", *EVERYTHING).with_user("ann", "all").enabled()
    assert status(world, "ann", "PUT", "/d/key") == 201
    assert status(world, "joe", path="/d/key") == 401
    listing = world.ask("GET", "/v2/keys/d", who="joe")
    assert b'"key":"/d/key","value":"1"' in listing.body


def test_guests_have_current_permissions():
    world = AuthWorld().enabled(guests=True)
    assert status(world, None, "PUT") == 201
    world.other(UpdateRole("guest", (), (), (), ("/*",)))
    assert status(world, None, "PUT") == 401
    assert status(world, None) == 200


def test_session_has_permissions_of_restored_snapshot():
    world, ahead = world_with_joe(), world_with_joe()
    assert status(world, "joe") == 404
    ahead.other(UpdateUser("joe", hash_of(b"new"), (), ()))
    world.auth.install(ahead.auth)
    assert status(world, "joe") == 401
    assert status(world, "joe:new") == 404


@pytest.mark.sources_only("replaces a property")
def test_session_serves_only_the_hosts_that_have_logged_in(monkeypatch):
    world, checks = world_with_joe(), []
    for address in ("10.0.0.1:1", "10.0.0.1:2", "10.0.0.2:1", "10.0.0.2:2", "10.0.0.1:3"):
        monkeypatch.setattr("pyetcd.http.Request.remote_address", address)
        assert status(world, "joe") == 404
        checks.append(len(world.passwords.checked))
    assert checks == [1, 1, 2, 2, 2]


def test_oldest_session_is_discarded(monkeypatch):
    monkeypatch.setattr("pyetcd.v2.api.sessions.MAX_SESSIONS", 2)
    world = world_with_joe().with_user("ann", "all").with_user("bob", "all")
    for who in ("joe", "ann", "bob", "ann"):
        assert status(world, who) == 404
    assert len(world.passwords.checked) == 3
    assert len(world.guard.sessions._sessions) == len(world.guard.sessions._hosts) == 2
    assert status(world, "joe") == 404
    assert len(world.passwords.checked) == 4


def test_sessions_contain_no_passwords():
    """Nor do they contain a digest that is the same in every process, which is quick to crack."""
    kept = []
    for _ in range(2):
        world = world_with_joe()
        assert status(world, "joe") == 404
        sessions = vars(world.guard.sessions)
        own = [sessions[name] for name in sessions.keys() - {"users", "_passwords", "_audit"}]
        kept.append(strings_in(own) - strings_in(world.guard.sessions.users.access_of("joe")))
    # The stored hash is the only thing that depends on the password and not on a random key.
    assert kept[0] & kept[1] == {"joe", "127.0.0.1", hash_of(b"pw-joe")}


def strings_in(value: object) -> set[str | bytes]:
    """Return all strings that can be reached from an object, without entering classes."""
    if isinstance(value, str | bytes):
        return {value}
    parts = [] if isinstance(value, type) else gc.get_referents(value)
    keys = value if isinstance(value, dict) else []
    return set().union(*map(strings_in, [*parts, *keys]))


# ------------------------------------------------------------------------------ clients that go


def test_check_is_cancelled_when_all_clients_disconnect():
    world = world_with_joe()
    wires = [world.begin("GET", "/v2/keys/a", who="joe:guess") for _ in range(2)]
    wires[0].disconnect()
    assert world.passwords.cancelled == []
    wires[1].disconnect()
    assert world.passwords.cancelled == [b"guess"]
    assert not world.guard.sessions._checks


def test_check_that_completes_after_disconnect_has_no_effect():
    world = world_with_joe()
    world.begin("GET", "/v2/keys/a", who="joe").disconnect()
    world.settle()
    assert not world.guard.sessions._sessions


def test_disconnect_does_not_cancel_check_for_others():
    world = world_with_joe()
    gone = world.begin("PUT", "/v2/keys/a", b"value=1", who="joe")
    stays = world.begin("PUT", "/v2/keys/b", b"value=1", who="joe")
    gone.disconnect()
    world.settle()
    assert stays.response("PUT").status == 201
    assert status(world, "joe") == 404


def test_disconnect_after_check_has_no_effect():
    world = world_with_joe()
    wire = world.begin("PUT", "/v2/keys/a", b"value=1", who="joe")
    world.passwords.run()
    wire.disconnect()
    world.settle()
    assert status(world, "joe") == 200
    assert not wire.crashes


# -------------------------------------------------------------------------------------- root


def test_root_only_handler_refuses_other_users():
    world = world_with_joe().with_user("admin", "root")
    for who, expected in (
        (None, 401),
        ("joe", 401),
        ("root:x", 401),
        ("root", 201),
        ("admin", 201),
    ):
        response = world.ask("POST", "/v2/members", who=who)
        assert response.status == expected
        if expected == 401:
            assert response.body == b'{"message":"Insufficient credentials"}'
            assert response.header("X-Etcd-Cluster-Id") is None
    assert len(world.passed) == 2


def test_root_only_handler_admits_all_without_auth():
    world = AuthWorld()
    for who in (None, "nobody:x"):
        assert world.ask("POST", "/v2/members", who=who).status == 201
    world.with_user("root")
    world.other(EnableAuth())
    assert world.ask("POST", "/v2/members").status == 401


@pytest.mark.parametrize("has_v2_users", [False, True])
def test_v3_root_controls_members_and_users(has_v2_users):
    world = world_with_joe() if has_v2_users else AuthWorld()
    for command in (
        v3.AddUser("root", hash_of(b"v3")),
        v3.GrantRole("root", "root"),
        v3.AddUser("ann", hash_of(b"v3")),
        v3.EnableAuth(),
    ):
        change_auth(world.administrators, command)
    for who, expected in ((None, 401), ("root", 401), ("ann:v3", 401), ("root:v3", 201)):
        assert world.ask("POST", "/v2/members", who=who).status == expected
    assert world.ask("PUT", "/v2/auth/enable").status == 401
    assert status(world, "joe" if has_v2_users else None) == 404


# What may happen to an administrator, and the password that then opens the v2 API's administration
CHANGES = [
    ([v3.AddUser("other", None)], "old"),
    ([v3.ChangePassword("ann", hash_of(b"new"))], "new"),
    ([v3.ChangePassword("ann", "")], None),
    ([v3.RevokeRole("ann", "root")], None),
    ([v3.DeleteUser("ann")], None),
    ([v3.DeleteUser("ann"), v3.AddUser("ann", hash_of(b"old"))], None),
    ([v3.DeleteUser("ann"), v3.AddUser("ann", None), v3.GrantRole("ann", "root")], None),
    ([v3.DisableAuth()], "pw-ann"),
]


def test_session_of_a_v3_administrator_follows_every_change_and_opens_no_v2_key():
    """The v2 API has an administrator of the same name, who is a different user."""
    for (commands, valid), is_checking in product(CHANGES, [False, True]):
        world = world_with_joe().with_user("ann", "root")
        for name in ("root", "ann"):
            change_auth(world.administrators, v3.AddUser(name, hash_of(b"old")))
            change_auth(world.administrators, v3.GrantRole(name, "root"))
        change_auth(world.administrators, v3.EnableAuth())
        first = world.begin("POST", "/v2/members", who="ann:old")
        if not is_checking:
            world.settle()
        for command in commands:
            change_auth(world.administrators, command)
        for password in ("old", "new", "pw-ann", ""):
            assert status(world, f"ann:{password}") == (404 if password == "pw-ann" else 401)
            response = world.ask("POST", "/v2/members", who=f"ann:{password}")
            assert response.status == (201 if password == valid else 401), (commands, password)
        assert first.response().status == (401 if is_checking and valid != "old" else 201)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("method", "query"),
    [
        ("GET", "quorum=true&recursive=true"),
        *product(["PUT"], ["value=2", "ttl=9", "refresh=true&ttl=9", "prevValue=1", "dir=true"]),
        *product(["DELETE"], ["", "recursive=true", "prevValue=1"]),
        ("POST", "value=2"),
    ],
)
def test_request_in_flight_is_checked_again_after_each_change(method, query):
    for change, is_denied in (
        (UpdateRole("all", (), (), *EVERYTHING), True),
        (UpdateUser("joe", "", (), ("all",)), True),
        (UpdateUser("joe", hash_of(b"new"), (), ()), True),
        (DeleteUser("joe"), True),
        (CreateUser("ann", hash_of(b"new"), (), False), False),
    ):
        world = world_with_joe()
        assert status(world, "joe", "PUT") == 201
        wire = world.begin(method, f"/v2/keys/a?{query}", who="joe")
        world.other(change)
        index = world.store.index
        world.settle()
        assert (wire.response(method).status == 401) == is_denied, change
        assert world.store.index <= index + (not is_denied)


def test_quorum_read_checks_its_password_if_auth_is_enabled_meanwhile():
    world = AuthWorld().with_role("all", *EVERYTHING).with_user("joe", "all")
    wires = [
        world.begin("GET", "/v2/keys/a?quorum=true", who=who) for who in ("joe", "joe:x", None)
    ]
    world.enabled().settle()
    assert [wire.response().status for wire in wires] == [404, 401, 401]
