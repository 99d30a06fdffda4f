"""After any two commands, users have the access that a model of plain sets predicts."""

from contextlib import suppress
from itertools import product

import pytest

from pyetcd.protocol.messages.auth import Type
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.v3.machine import commands
from pyetcd.v3.machine.users import V3Auth
from tests.pyetcd.server.applied import captured, change_auth

USERS, ROLES = ("alice", "root"), ("q", "r")
KEYS = {(b"a", b""): {b"a"}, (b"b", b""): {b"b"}, (b"b", b"d"): {b"b", b"c"}}
SETUP = [
    *(commands.AddUser(user, "hash") for user in USERS),
    *map(commands.AddRole, ROLES),
    *(commands.GrantRole(*pair) for pair in [("root", "root"), *product(USERS, ROLES)]),
    commands.GrantPermission("q", b"a", b"", Type.WRITE),
    *(commands.GrantPermission("r", *keys, Type.READ) for keys in KEYS),
    commands.EnableAuth(),
    *(commands.AddToken(f"{user}{end}".encode(), user, 9) for end, user in product("12", USERS)),
]
CHANGES = [
    commands.AddUser("alice", "other"),
    commands.DeleteUser("alice"),
    commands.GrantRole("alice", "root"),
    commands.RevokeRole("alice", "root"),
    commands.AddRole("r"),
    *map(commands.DeleteRole, ROLES),
    *(commands.ChangePassword(user, "new") for user in USERS),
    *(commands.RevokeRole(*pair) for pair in product(USERS, ROLES)),
    *(commands.RevokePermission("r", *keys) for keys in KEYS),
    *(commands.GrantPermission("r", *keys, Type.WRITE) for keys in KEYS),
]


class Model:
    def __init__(self) -> None:
        self.users, self.roles, self.tokens = {}, {}, {}

    def apply(self, command) -> None:
        """Raises KeyError if the command is invalid."""
        match command:
            case commands.AddUser(user):
                self.users.setdefault(user, set())
            case commands.AddRole(role):
                self.roles.setdefault(role, {})
            case commands.AddToken(digest, user):
                self.tokens.setdefault(user, set()).add(digest)
            case commands.DeleteUser(user):
                del self.users[user], self.tokens[user]
            case commands.ChangePassword(user):
                del self.tokens[user]
            case commands.DeleteRole(role):
                del self.roles[role]
                self.users = {user: roles - {role} for user, roles in self.users.items()}
            case commands.GrantRole(user, role):
                self.users[user].add(role)
            case commands.RevokeRole(user, role):
                self.users[user].remove(role)
            case commands.GrantPermission(role, key, end, kind):
                self.roles[role][key, end] = kind
            case commands.RevokePermission(role, key, end):
                del self.roles[role][key, end]

    def grants(self, user: str, key: bytes, wanted: Type) -> bool:
        return any(
            key in KEYS[keys] and kind == wanted
            for role in self.users.get(user, ())
            for keys, kind in self.roles.get(role, {}).items()
        )

    def check(self, auth: V3Auth) -> None:
        auth.check()
        assert auth.tokens.keys() == set().union(*self.tokens.values())
        for user, key in product(USERS, (b"a", b"b", b"c")):
            access, roles = auth.access_of(user), self.users.get(user, set())
            assert ({*access.roles}, access.is_root) == (roles, "root" in roles)
            assert access.readable.contain(key) == self.grants(user, key, Type.READ)
            may_write = access.is_root or self.grants(user, key, Type.WRITE)
            assert auth.writable(user).contain(key) == may_write


@pytest.mark.slow
def test_access_follows_every_pair_of_changes_also_through_a_snapshot():
    replica = V3Auth()
    assert replica.writable("anyone").contain(b"a"), "auth is disabled"
    for pair in product(CHANGES, repeat=2):
        auth, model = V3Auth(), Model()
        for command in SETUP:
            change_auth(auth, command)
            model.apply(command)
        login = auth.revision
        for command in pair:
            with suppress(V3Error):
                change_auth(auth, command)
            with suppress(KeyError):
                model.apply(command)
            model.check(auth)  # This also fills the caches.
        replica.install(V3Auth.decode(captured(auth)))
        model.check(replica)
        for user in model.users:
            assert auth.accepts_token_of(user, login) == (user in model.tokens), pair
            assert user in model.tokens or not replica.accepts_token_of(user, login), pair
