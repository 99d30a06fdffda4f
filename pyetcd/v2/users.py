"""Users, roles and permissions, following etcd 2.3.8's rules and error messages.

The mutating methods are called by replicated commands, and only ever see password hashes. Hashing
and verifying passwords is left to the API.

etcd 2 stores users and roles in hidden keys. We reproduce the visible side effects: each change
advances the store's index by one (via `on_key`), the first change advances it by a further four,
and listings omit names that begin with "_".
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from typing import Any, Final, NamedTuple

from pyetcd.server.memory.sizes import text_size
from pyetcd.server.tables import Table, pack_in_steps
from pyetcd.v2.commands import Names, Permissions

# The name of both the root user (required to enable auth) and the role with all permissions
ROOT: Final = "root"
# The role that applies to requests without credentials
GUEST: Final = "guest"

_EVERYTHING: Final[Permissions] = (("/*",), ("/*",))
# How many hidden keys etcd creates before the first change: three directories and the enabled flag
_KEYS_AT_FIRST: Final = 4
# The memory overhead of a name or pattern, excluding its characters
_STRING_BYTES: Final = 150


class AuthError(Exception):
    """A rejected change or request, with etcd's HTTP status and message."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(f"auth: {text}")
        self.status = status


class UserUnchanged(AuthError):
    """An update would leave the user as it is."""


class BadAuth(ValueError):
    """The data is not a valid encoding of users and roles."""


@dataclass(frozen=True, slots=True)
class User:
    name: str
    # A bcrypt hash, which includes the salt and cost
    password_hash: str = field(repr=False)
    # The names of the user's roles, which may include nonexistent ones. None is encoded as JSON
    # null, and () as [].
    roles: Names

    def document(self) -> dict[str, object]:
        """Return the JSON object that is sent after the user is created or updated."""
        return {"user": self.name, "roles": self.roles}


class Role(NamedTuple):
    """A named set of permissions on keys, or on key prefixes if the pattern ends with `*`."""

    name: str
    permissions: Permissions
    # Copied from the request that created the role. They have no effect, but etcd returns them.
    grant: Permissions | None = None
    revoke: Permissions | None = None

    def document(self) -> dict[str, object]:
        fields: dict[str, object] = {
            "role": self.name,
            "permissions": _permissions_document(self.permissions),
        }
        if self.grant is not None:
            fields["grant"] = _permissions_document(self.grant)
        if self.revoke is not None:
            fields["revoke"] = _permissions_document(self.revoke)
        return fields


class Written(NamedTuple):
    """The result of a change: the user or role, and whether it is new."""

    subject: User | Role
    created: bool


class _Rules(NamedTuple):
    keys: frozenset[bytes]
    prefixes: tuple[bytes, ...]


class Access(NamedTuple):
    """The permissions of a user or guest, prepared for fast checks."""

    is_root: bool
    read: _Rules
    write: _Rules

    def allows(self, key: bytes, *, write: bool, recursive: bool) -> bool:
        """Return whether the key may be written (if `write` is true) or read (otherwise).

        Pass the key exactly as it was requested, including any trailing slash: the pattern "/*"
        matches "/" but not the empty key. Recursive requests need a pattern that ends with `*`.
        """
        if self.is_root:
            return True
        keys, prefixes = self.write if write else self.read
        return key.startswith(prefixes) or (not recursive and key in keys)


class V2Auth:
    """The users and roles as of the last applied log entry.

    Invariants:
      1. `revision` increases with every change, so equal revisions mean equal states.
      2. `revision_in_force` is `revision` while auth is enabled, and 0 otherwise.
      3. `roles` does not contain root, because this role is built in and cannot be changed.
      4. `size` is the size of all users and roles.
    """

    def __init__(self, on_key: Callable[[], object] = int) -> None:
        """Create an empty state. `on_key` is called for each hidden key that etcd would write."""
        self.enabled = False
        self.users: dict[str, User] = {}
        self.roles: dict[str, Role] = {}
        self.size = 0
        self.revision = 0
        self.revision_in_force = 0
        # Whether etcd would have created its initial hidden keys by now; see `_prepare`
        self._is_prepared = False
        self._on_key = on_key

    # -------------------------------------------------------------------------------- queries

    def user(self, name: str) -> User:
        """Look up a user, or raise AuthError. The root user always has the root role."""
        user = self.users.get(name)
        if user is None:
            raise AuthError(404, f"User {name} does not exist.")
        return _with_root_role(user)

    def role(self, name: str) -> Role:
        if name == ROOT:
            return Role(ROOT, _EVERYTHING)
        role = self.roles.get(name)
        if role is None:
            raise AuthError(404, f"Role {name} does not exist.")
        return role

    def listed_users(self) -> list[User]:
        """Return the users whose names do not begin with "_", sorted by name."""
        return [self.user(name) for name in _listed(self.users)]

    def listed_roles(self) -> list[Role]:
        """Return the roles whose names do not begin with "_", sorted by name."""
        return [self.role(name) for name in _listed((*self.roles, ROOT))]

    def roles_of(self, user: User) -> list[Role]:
        names = _with_root_role(user).roles or ()
        return [self.role(name) for name in names if name in self.roles or name == ROOT]

    def password_hash(self, user: str) -> str | None:
        found = self.users.get(user)
        return None if found is None else found.password_hash

    def access_of(self, user: str) -> Access:
        """Return a user's permissions. Raises AuthError if the user does not exist."""
        return _compile(self.roles_of(self.user(user)))

    @property
    def admits_guests(self) -> bool:
        """Whether unauthenticated clients may write all keys."""
        return self.guest_access().allows(b"/", write=True, recursive=True)

    def guest_access(self) -> Access:
        guest = self.roles.get(GUEST)
        return _compile([] if guest is None else [guest])

    # -------------------------------------------------------------------------------- changes

    def create_user(self, name: str, password_hash: str, roles: Names, may_exist: bool) -> Written:
        if may_exist and name in self.users:
            return self.update_user(name, password_hash, (), ())
        if not password_hash:
            raise AuthError(400, f"Cannot create user {name} with an empty password")
        self._prepare()
        if name in self.users:
            raise AuthError(409, f"User {name} already exists.")
        user = _with_root_role(User(name, password_hash, roles))
        self._store(self.users, user)
        return Written(user, created=True)

    def update_user(self, name: str, password_hash: str, grant: Names, revoke: Names) -> Written:
        old = self.user(name)
        roles = set(old.roles or ())
        for role in grant or ():
            if role in roles:
                raise AuthError(409, f"Granting duplicate role {role} for user {name}")
            roles.add(role)
        for role in revoke or ():
            if role not in roles:
                raise AuthError(409, f"Revoking ungranted role {role} for user {name}")
            roles.remove(role)
        new = User(name, password_hash or old.password_hash, tuple(sorted(roles)))
        if new == old:
            raise UserUnchanged(
                400, "User not updated. Use grant/revoke/password to update the user."
            )
        self._store(self.users, new)
        return Written(new, created=False)

    def delete_user(self, name: str) -> None:
        if self.enabled and name == ROOT:
            raise AuthError(403, "Cannot delete root user while auth is enabled.")
        self._prepare()
        if name not in self.users:
            raise AuthError(404, f"User {name} does not exist")
        self.size -= size_of(self.users.pop(name))
        self._write_key()

    def create_role(self, *fields: Any) -> Written:
        role = Role(*fields)
        _refuse_root(role.name)
        self._prepare()
        if role.name in self.roles:
            raise AuthError(409, f"Role {role.name} already exists.")
        self._store(self.roles, role)
        return Written(role, created=True)

    def update_role(self, name: str, *changes: tuple[str, ...]) -> Written:
        grant_read, grant_write, revoke_read, revoke_write = changes
        _refuse_root(name)
        old = self.role(name)
        read = _granted("read", old.permissions[0], grant_read) - set(revoke_read)
        write = _granted("write", old.permissions[1], grant_write) - set(revoke_write)
        new = Role(name, (tuple(sorted(read)), tuple(sorted(write))))
        if new == old:
            raise AuthError(400, "Role not updated. Use grant/revoke to update the role.")
        self._store(self.roles, new)
        return Written(new, created=False)

    def delete_role(self, name: str) -> None:
        _refuse_root(name)
        self._prepare()
        if name not in self.roles:
            raise AuthError(404, f"Role {name} doesn't exist.")
        self.size -= size_of(self.roles.pop(name))
        self._write_key()

    def enable(self) -> None:
        if self.enabled:
            raise AuthError(409, "already enabled")
        if ROOT not in self.users:
            raise AuthError(409, "No root user available, please create one")
        if GUEST not in self.roles:
            # As in etcd, guests keep full access until root restricts the guest role.
            self._store(self.roles, Role(GUEST, _EVERYTHING))
        self.enabled = True
        self._write_key()

    def disable(self) -> None:
        if not self.enabled:
            raise AuthError(409, "already disabled")
        self.enabled = False
        self._write_key()

    def _store[S: (User, Role)](self, subjects: dict[str, S], subject: S) -> None:
        self.size += size_of(subject) - size_of(subjects.get(subject.name))
        subjects[subject.name] = subject
        self._write_key()

    def _measure(self) -> int:
        return sum(map(size_of, (*self.users.values(), *self.roles.values())))

    def _prepare(self) -> None:
        """Account for the hidden keys that etcd creates when a change is first attempted."""
        if not self._is_prepared:
            self._is_prepared = True
            for _ in range(_KEYS_AT_FIRST):
                self._write_key()

    def _write_key(self) -> None:
        self.revision += 1
        self.revision_in_force = self.revision if self.enabled else 0
        self._on_key()

    # ------------------------------------------------------------------------------ snapshots

    def capture(self) -> Iterator[bytes]:
        """Capture the state, and encode it lazily. Equal states encode identically."""
        users = Table(self.users, lambda name, user: [name, user.password_hash, user.roles])
        roles = Table(self.roles, lambda _, role: list(role))
        return pack_in_steps([self.revision, self.enabled, self._is_prepared, users, roles])

    @staticmethod
    def decode(value: object) -> V2Auth:
        """Decode the unpacked output of `capture`. Raises BadAuth if it is malformed."""
        match value:
            case [int() as revision, bool() as enabled, bool() as prepared, [*users], [*roles]]:
                auth = V2Auth()
                auth.revision = revision
                auth.enabled = enabled
                auth.revision_in_force = revision if enabled else 0
                auth._is_prepared = prepared
                auth.users = {user.name: user for user in map(_decode_user, users)}
                auth.roles = {role.name: role for role in map(_decode_role, roles)}
                auth.size = auth._measure()
                return auth
            case _:
                raise BadAuth(f"invalid auth state of type {type(value).__name__}")

    def install(self, other: V2Auth) -> None:
        """Replace the state in place, because the API holds references to this object."""
        self.enabled = other.enabled
        self.users = other.users
        self.roles = other.roles
        self.size = other.size
        self.revision = other.revision
        self.revision_in_force = other.revision_in_force
        self._is_prepared = other._is_prepared

    def check(self) -> None:
        in_force = self.revision if self.enabled else 0
        assert self.revision_in_force == in_force, f"{self.revision_in_force} is not {in_force}"
        assert ROOT not in self.roles, "role root was changed"
        assert not self.enabled or ROOT in self.users, "enabled without root"
        assert self.size == self._measure(), "the size is wrong"


def size_of(value: object) -> int:
    """Estimate the memory used by the strings in a user, role or command, in bytes."""
    match value:
        case str():
            return _STRING_BYTES + text_size(value)
        case User(name, password_hash, roles):
            return size_of((name, password_hash, roles))
        case tuple():
            return sum(map(size_of, value))
        case _:
            return 0


def _permissions_document(permissions: Permissions) -> dict[str, object]:
    read, write = permissions
    return {"kv": {"read": read, "write": write}}


def _with_root_role(user: User) -> User:
    roles = user.roles or ()
    if user.name != ROOT or ROOT in roles:
        return user
    return replace(user, roles=(*roles, ROOT))


def _refuse_root(role: str) -> None:
    if role == ROOT:
        raise AuthError(403, f"Cannot modify role {role}: is root role.")


def _granted(kind: str, old: Names, grant: Iterable[str]) -> set[str]:
    """Return the union of the old and new permissions. Raises AuthError on a duplicate."""
    permissions = set(old or ())
    for pattern in grant:
        if pattern in permissions:
            raise AuthError(409, f"Granting duplicate {kind} permission {pattern}")
        permissions.add(pattern)
    return permissions


def _listed(names: Iterable[str]) -> list[str]:
    return sorted(name for name in names if not name.startswith("_"))


def _compile(roles: list[Role]) -> Access:
    read: set[bytes] = set()
    write: set[bytes] = set()
    for role in roles:
        for patterns, found in zip(role.permissions, (read, write), strict=True):
            found.update(pattern.encode("utf-8", "surrogateescape") for pattern in patterns or ())
    is_root = any(role.name == ROOT for role in roles)
    return Access(is_root, _rules(read), _rules(write))


def _rules(patterns: set[bytes]) -> _Rules:
    # An empty pattern matches nothing here, whereas in etcd it breaks every permission check.
    keys = frozenset(pattern for pattern in patterns if pattern and not pattern.endswith(b"*"))
    prefixes = sorted(pattern[:-1] for pattern in patterns if pattern.endswith(b"*"))
    return _Rules(keys, tuple(prefixes))


def _decode_user(value: object) -> User:
    match value:
        case [str() as name, str() as password_hash, roles]:
            return User(name, password_hash, _decode_names(roles))
        case _:
            raise BadAuth("invalid user")  # Omit the value, which may contain a password hash.


def _decode_role(value: object) -> Role:
    match value:
        case [str() as name, permissions, grant, revoke]:
            return Role(
                name,
                _decode_permissions(permissions),
                None if grant is None else _decode_permissions(grant),
                None if revoke is None else _decode_permissions(revoke),
            )
        case _:
            raise BadAuth(f"invalid role: {value!r:.100}")


def _decode_permissions(value: object) -> Permissions:
    match value:
        case [read, write]:
            return _decode_names(read), _decode_names(write)
        case _:
            raise BadAuth(f"invalid permissions: {value!r:.100}")


def _decode_names(value: object) -> Names:
    if value is None:
        return None
    if isinstance(value, list) and all(isinstance(name, str) for name in value):
        return tuple(value)
    raise BadAuth(f"expected a list of names, not {value!r:.100}")
