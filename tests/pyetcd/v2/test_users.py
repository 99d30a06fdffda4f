"""Users, roles and permissions equal those of etcd 2.3.8."""

from itertools import combinations, product

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.server.commands import Command
from pyetcd.v2.commands import (
    CreateRole,
    CreateUser,
    DeleteRole,
    DeleteUser,
    DisableAuth,
    EnableAuth,
    Names,
    UpdateRole,
    UpdateUser,
)
from pyetcd.v2.shared_root import LOCKED, SharedRoot, open_only_to_root
from pyetcd.v2.store import Store
from pyetcd.v2.users import AuthError, BadAuth, User, V2Auth, Written
from tests.pyetcd.server.applied import captured, change_auth


class World:
    """Users and roles, and the number of keys that etcd would have written for the last command."""

    def __init__(self, *commands: Command) -> None:
        self.taken = 0
        self.auth = V2Auth(self._take)
        for command in commands:
            self.run(command)

    def _take(self) -> None:
        self.taken += 1

    def run(self, command: Command) -> Written | None:
        self.taken = 0
        try:
            return change_auth(self.auth, command)
        finally:
            self.auth.check()

    def refusal(self, command: Command) -> tuple[int, str]:
        """Execute a command that must be refused; return status and message."""
        revision = self.auth.revision
        with pytest.raises(AuthError) as refused:
            self.run(command)
        assert self.auth.revision == revision + self.taken
        return refused.value.status, str(refused.value)


def user(name: str, *roles: str) -> CreateUser:
    return CreateUser(name, f"hash-{name}", roles, False)


def role(name: str, read: Names = None, write: Names = None) -> CreateRole:
    return CreateRole(name, (read, write), None, None)


def granting(name: str, *roles: str) -> UpdateUser:
    return UpdateUser(name, "", roles, ())


def revoking(name: str, *roles: str) -> UpdateUser:
    return UpdateUser(name, "", (), roles)


# --------------------------------------------------------------------------------------- users


def test_first_change_advances_the_index_by_four_more_keys():
    """etcd first creates three directories and a key."""
    world = World(user("a"))
    assert world.taken == World(role("r")).taken == 5
    world.run(user("b"))
    assert world.taken == 1


@pytest.mark.parametrize("command", [DeleteUser("a"), DeleteRole("a")])
def test_first_rejected_deletion_advances_the_index_by_four_keys(command: Command):
    world = World()
    assert world.refusal(command)[0] == 404
    assert world.taken == 4
    assert world.refusal(command)[0] == 404
    assert world.taken == 0


@pytest.mark.parametrize(
    "command",
    [
        CreateUser("a", "", None, False),
        granting("a", "r"),
        UpdateRole("r", ("/a",), (), (), ()),
        role("root"),
        EnableAuth(),
        DisableAuth(),
    ],
)
def test_other_rejected_changes_do_not_advance_the_index(command: Command):
    world = World()
    world.refusal(command)
    assert world.taken == 0


@pytest.mark.parametrize("roles", [None, (), ("b", "a", "b")])
def test_new_user_has_the_given_roles(roles: Names):
    """Neither sorted nor checked."""
    written = World().run(CreateUser("a", "h", roles, False))
    assert written == Written(User("a", "h", roles), created=True)


def test_new_user_without_a_password_is_refused():
    for may_exist in (False, True):
        refusal = World().refusal(CreateUser("a", "", None, may_exist))
        assert refusal == (400, "auth: Cannot create user a with an empty password")


def test_existing_user_cannot_be_created_again():
    world = World(user("a"))
    refusal = world.refusal(CreateUser("a", "other", ("r",), False))
    assert refusal == (409, "auth: User a already exists.")
    assert world.auth.user("a") == User("a", "hash-a", ())


def test_password_of_an_existing_user_is_changed():
    world = World(CreateUser("a", "h", None, True))
    written = world.run(CreateUser("a", "other", None, True))
    assert written == Written(User("a", "other", ()), created=False)


def test_empty_update_is_refused_if_roles_are_sorted():
    """As in etcd, the first one sorts the roles."""
    for roles in (None, ("b", "a")):
        world = World(CreateUser("a", "h", roles, False))
        world.run(CreateUser("a", "", None, True))
        assert world.refusal(CreateUser("a", "", None, True)) == (
            400,
            "auth: User not updated. Use grant/revoke/password to update the user.",
        )


def test_roles_are_granted_and_revoked():
    world = World(user("a", "c"))
    assert world.run(granting("a", "b", "a")).subject.roles == ("a", "b", "c")
    assert world.run(UpdateUser("a", "", ("d",), ("a", "d"))).subject.roles == ("b", "c")
    assert world.run(UpdateUser("a", "new", (), ("b", "c"))).subject == User("a", "new", ())


def test_update_may_omit_the_roles_to_grant_or_revoke():
    world = World(CreateUser("joe", "hash", ("old",), False))
    assert world.run(UpdateUser("joe", "", ("new",), None)).subject.roles == ("new", "old")
    assert world.run(UpdateUser("joe", "", None, ("old",))).subject.roles == ("new",)


@pytest.mark.parametrize(
    ("command", "status", "text"),
    [
        (granting("a", "r"), 409, "Granting duplicate role r for user a"),
        (granting("a", "x", "x"), 409, "Granting duplicate role x for user a"),
        (revoking("a", "x"), 409, "Revoking ungranted role x for user a"),
        (revoking("a", "r", "r"), 409, "Revoking ungranted role r for user a"),
        (granting("b", "r"), 404, "User b does not exist."),
        (DeleteUser("b"), 404, "User b does not exist"),
    ],
)
def test_invalid_change_of_a_user_is_refused(command, status, text):
    assert World(user("a", "r")).refusal(command) == (status, f"auth: {text}")


def test_deleted_user_can_be_created_again():
    world = World(user("a"), DeleteUser("a"))
    assert world.taken == 1
    with pytest.raises(AuthError, match=r"auth: User a does not exist\."):
        world.auth.user("a")
    assert world.run(user("a")).created


def test_root_user_always_has_the_root_role():
    world = World(user("root", "x"))
    assert world.auth.user("root").roles == ("x", "root")
    assert world.run(revoking("root", "root")).subject.roles == ("x",)
    assert world.auth.user("root").roles == ("x", "root")
    assert world.auth.access_of("root").is_root


def test_listings_are_sorted_and_exclude_hidden_names():
    world = World(user("b"), user("_h"), user("a"), user("B"), role("s"), role("_h"), role("q"))
    assert [found.name for found in world.auth.listed_users()] == ["B", "a", "b"]
    assert [found.name for found in world.auth.listed_roles()] == ["q", "root", "s"]
    assert world.auth.user("_h").name == world.auth.role("_h").name == "_h"


# --------------------------------------------------------------------------------------- roles


def test_new_role_has_the_given_permissions():
    """etcd also shows the ignored parts of the request until the role is updated."""
    command = CreateRole("r", (("/b", "/a", "/a"), None), (None, ()), ((), None))
    world = World()
    assert world.run(command).subject.document() == {
        "role": "r",
        "permissions": {"kv": {"read": ("/b", "/a", "/a"), "write": None}},
        "grant": {"kv": {"read": None, "write": ()}},
        "revoke": {"kv": {"read": (), "write": None}},
    }
    updated = world.run(UpdateRole("r", (), (), ("/none",), ())).subject.document()
    assert updated == {"role": "r", "permissions": {"kv": {"read": ("/a", "/b"), "write": ()}}}


def test_permissions_are_granted_and_revoked():
    world = World(role("r", ("/m",)))
    world.run(UpdateRole("r", ("/z", "/a"), ("/w",), ("/a", "/m", "/none"), ()))
    assert world.auth.role("r").permissions == (("/z",), ("/w",))
    world.run(UpdateRole("r", (), (), (), ("/w",)))
    assert world.auth.role("r").permissions == (("/z",), ())


@pytest.mark.parametrize(
    ("command", "status", "text"),
    [
        (role("r"), 409, "Role r already exists."),
        (UpdateRole("r", ("/a",), (), (), ()), 409, "Granting duplicate read permission /a"),
        (UpdateRole("r", (), ("/x", "/x"), (), ()), 409, "Granting duplicate write permission /x"),
        (
            UpdateRole("r", (), (), ("/none",), ()),
            400,
            "Role not updated. Use grant/revoke to update the role.",
        ),
        (UpdateRole("s", ("/a",), (), (), ()), 404, "Role s does not exist."),
        (DeleteRole("s"), 404, "Role s doesn't exist."),
        (role("root"), 403, "Cannot modify role root: is root role."),
        (UpdateRole("root", ("/",), (), (), ()), 403, "Cannot modify role root: is root role."),
        (DeleteRole("root"), 403, "Cannot modify role root: is root role."),
    ],
)
def test_invalid_change_of_a_role_is_refused(command, status, text):
    assert World(role("r", ("/a",), ())).refusal(command) == (status, f"auth: {text}")


def test_recreated_role_belongs_to_its_previous_users():
    world = World(role("r", ("/a",)), user("a", "r"), DeleteRole("r"))
    with pytest.raises(AuthError, match=r"auth: Role r does not exist\."):
        world.auth.role("r")
    assert world.auth.user("a").roles == ("r",)
    assert world.auth.roles_of(world.auth.user("a")) == []
    world.run(role("r"))
    assert len(world.auth.roles_of(world.auth.user("a"))) == 1


# -------------------------------------------------------------------------------- permissions


@pytest.mark.parametrize(
    ("pattern", "key", "one", "all_below"),
    [
        ("/a", "/a", True, False),
        ("/a", "/a/", False, False),
        ("/a", "/a/b", False, False),
        ("/a*", "/a", True, True),
        ("/a*", "/ab", True, True),
        ("/a/*", "/a/", True, True),
        ("/a/*", "/a", False, False),
        ("/*", "/", True, True),
        ("/*", "", False, False),
        ("*", "", True, True),
        ("/", "/", True, False),
        ("a*", "/a", False, False),
        ("/a*b", "/axb", False, False),
        ("/a*b", "/a*b", True, False),
        ("/a**", "/a*", True, True),
        ("/é*", "/é/x", True, True),
        ("", "", False, False),
    ],
)
def test_pattern_permits_one_key_or_a_prefix(pattern, key, one, all_below):
    """Recursive requests need a pattern that ends with a star."""
    world = World(role("r", (pattern,)), role("w", None, (pattern,)), user("a", "none", "r", "w"))
    access = world.auth.access_of("a")
    for write in (False, True):
        assert access.allows(key.encode(), write=write, recursive=False) is one
        assert access.allows(key.encode(), write=write, recursive=True) is all_below


def test_read_permission_does_not_allow_writing():
    world = World(role("r", ("/*",)), user("a", "r"))
    access = world.auth.access_of("a")
    assert access.allows(b"/a", write=False, recursive=False)
    assert not access.allows(b"/a", write=True, recursive=False)


def test_root_role_permits_everything():
    world = World(user("a", "root"))
    access = world.auth.access_of("a")
    assert access.allows(b"", write=True, recursive=True)


def test_guests_have_the_guest_role():
    world = World(role("guest", ("/a",)))
    assert world.auth.guest_access().allows(b"/a", write=False, recursive=False)
    world.run(DeleteRole("guest"))
    assert not world.auth.guest_access().allows(b"/a", write=False, recursive=False)


# ---------------------------------------------------------------------------------- the switch


def test_guests_may_do_everything_when_auth_is_first_enabled():
    world = World(user("root"), EnableAuth())
    assert world.taken == 2
    assert world.auth.role("guest").permissions == (("/*",), ("/*",))
    world = World(user("root"), role("guest"), EnableAuth())
    assert world.taken == 1
    assert world.auth.role("guest").permissions == (None, None)


def test_auth_cannot_be_enabled_or_disabled_twice():
    world = World(user("a"))
    assert world.refusal(EnableAuth()) == (
        409,
        "auth: No root user available, please create one",
    )
    assert world.refusal(DisableAuth()) == (409, "auth: already disabled")
    world.run(user("root"))
    world.run(EnableAuth())
    assert world.refusal(EnableAuth()) == (409, "auth: already enabled")
    refusal = world.refusal(DeleteUser("root"))
    assert refusal == (403, "auth: Cannot delete root user while auth is enabled.")
    world.run(DisableAuth())
    world.run(DeleteUser("root"))


def test_revision_increases_with_every_change():
    world = World(user("root"), user("a"))
    assert world.auth.revision_in_force == 0
    world.run(EnableAuth())
    before = world.auth.revision_in_force
    assert before == world.auth.revision > 0
    world.run(granting("a", "r"))
    assert world.auth.revision_in_force > before
    world.run(DisableAuth())
    assert world.auth.revision_in_force == 0


# ----------------------------------------------------------------------------------- snapshots

names = st.sampled_from(["a", "b", "root", "guest", "_h"])
some = st.lists(st.sampled_from(["r", "root", "/a", "/*"]), max_size=2).map(tuple)
lists = st.tuples(st.none() | some, st.none() | some)
hashes = st.sampled_from(["", "h", "i"])
commands = st.one_of(
    st.builds(CreateUser, names, hashes, st.none() | some, st.booleans()),
    st.builds(UpdateUser, names, hashes, some, some),
    st.builds(DeleteUser, names),
    st.builds(CreateRole, names, lists, st.none() | lists, st.none() | lists),
    st.builds(UpdateRole, names, some, some, some, some),
    st.builds(DeleteRole, names),
    st.just(EnableAuth()),
    st.just(DisableAuth()),
)


@pytest.mark.slow
@settings(max_examples=100, deadline=None)
@given(st.lists(commands, max_size=20), st.lists(commands, max_size=5))
def test_restored_users_behave_like_the_original(before, after):
    first, second = World(), World()
    for command in before:
        outcome(first, command)
    second.auth.install(V2Auth.decode(captured(first.auth)))
    for command in after:
        assert outcome(first, command) == outcome(second, command)
        assert first.taken == second.taken
    assert captured(first.auth) == captured(second.auth)
    assert first.auth.revision_in_force == second.auth.revision_in_force


def outcome(world: World, command: Command) -> object:
    try:
        return world.run(command)
    except AuthError as refused:
        return refused.status, str(refused)


@pytest.mark.parametrize(
    "value",
    [
        None,
        [],
        [1, True, True, [], []][:4],
        ["1", True, True, [], []],
        [1, 1, True, [], []],
        [1, True, True, [["a", "secret"]], []],
        [1, True, True, [["a", "secret", [1]]], []],
        [1, True, True, [["a", "secret", "r"]], []],
        [1, True, True, [], [["r", None, None, None]]],
        [1, True, True, [], [["r", [["/a"], [1]], None, None]]],
        [1, True, True, [], ["r"]],
    ],
)
def test_invalid_snapshot_is_refused_without_showing_hashes(value: object):
    with pytest.raises(BadAuth) as refused:
        V2Auth.decode(value)
    assert "secret" not in str(refused.value)


def test_repr_does_not_show_password_hashes():
    assert "secret" not in repr(Written(User("a", "secret", None), created=True))


@pytest.mark.sampled
def test_access_is_the_union_of_all_patterns_of_all_roles_until_they_are_revoked():
    patterns, replica = ("", "/a", "/a*", "/a/*", "/b"), V2Auth()
    requests = [*product(("", "/a", "/ab", "/a/b", "/b"), (False, True), (False, True))]

    def check(reads, writes):
        replica.install(V2Auth.decode(captured(world.auth)))
        replica.check()
        for auth, (key, write, recursive) in product((world.auth, replica), requests):
            expected = any(
                key.startswith(pattern[:-1]) if "*" in pattern else key == pattern and not recursive
                for pattern in filter(None, writes if write else reads)
            )
            access = auth.access_of("u")
            assert access.allows(key.encode(), write=write, recursive=recursive) == expected

    for first, second in product(combinations(patterns, 2), repeat=2):
        world = World(user("a"), user("u"), role("p", first), role("q"), granting("u", "p", "q"))
        world.run(UpdateRole("q", second, first, (), ()))
        check(first + second, first)
        world.run(UpdateRole("q", (), (), second, first[:1]))
        check(first, first[1:])
        world.run(revoking("u", "p", "q"))
        check((), ())


def test_every_change_starts_a_revision_and_reaches_a_member_through_a_snapshot():
    """Sessions and the guests' permissions are cached until the revision changes."""
    world, replica = World(CreateUser("root", "hash", None, False)), V2Auth()
    for command in (
        *(EnableAuth(), role("a", ("/\udc80",)), CreateUser("u", "hash", None, False)),
        *(granting("u", "a", "root"), UpdateRole("a", ("/b",), (), (), ()), DeleteRole("a")),
        *(DeleteUser("u"), DeleteRole("guest"), DisableAuth()),
    ):
        world.run(command)
        assert world.auth.revision > replica.revision, command
        replica.install(V2Auth.decode(captured(world.auth)))
        replica.check()
        assert captured(replica) == captured(world.auth)
        assert replica.admits_guests == ("guest" in replica.roles)
        for name, found in replica.users.items():
            assert found.password_hash == "hash"
            assert replica.access_of(name).is_root == ("root" in (found.roles or ()))


@pytest.mark.parametrize("v3_hash", ["hash", ""])
def test_api_that_is_open_only_to_root_has_no_guests_and_follows_roots_password(v3_hash):
    auth = open_only_to_root(v3_hash)
    assert (auth.enabled, auth.admits_guests) == (True, False)
    assert auth.password_hash("root") == (v3_hash or LOCKED)
    assert SharedRoot(auth, Store()).follow(v3_hash, "new") == UpdateUser("root", "new", (), ())


@pytest.mark.parametrize("roles", ["root", [1], ["a", 1]])
def test_roles_in_a_snapshot_must_be_a_list_of_names(roles):
    with pytest.raises(BadAuth):
        V2Auth.decode([1, False, True, [["u", "hash", roles]], []])


def test_size_counts_every_pattern_and_an_overhead_for_each():
    short, long = (World(role("r", ("/a", last))).auth.size for last in ("/", "/" * 101))
    assert long - 100 == short > 400
