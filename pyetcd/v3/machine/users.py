"""Users, roles and tokens of the v3 API, with the rules and errors of etcd 3.6.

Replicated commands call the mutating methods and pass only hashes of passwords and tokens. Hashing
and verifying passwords is left to the services.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from itertools import starmap
from operator import attrgetter
from typing import Final, NamedTuple

from pyetcd.protocol.messages.auth import Type
from pyetcd.protocol.v3_errors import (
    INVALID_AUTH_CHANGE,
    NO_ROOT_ROLE,
    NO_ROOT_USER,
    PERMISSION_NOT_GRANTED,
    ROLE_EXISTS,
    ROLE_NAME_EMPTY,
    ROLE_NOT_FOUND,
    ROLE_NOT_GRANTED,
    USER_EXISTS,
    USER_NAME_EMPTY,
    USER_NOT_FOUND,
    V3Error,
)
from pyetcd.server.memory.sizes import text_size
from pyetcd.server.tables import Table, pack_in_steps
from pyetcd.v3.machine.permissions import ALL_KEYS, Access, KeyRanges
from pyetcd.v3.store.leases import NANOSECONDS

# The name of the user that must exist before auth is enabled, and of the role with all permissions
ROOT: Final = "root"
# The maximum number of tokens (a few megabytes in total). Beyond that, the oldest token is evicted
# and its client logs in again. All members must evict the same tokens, so changing this limit
# requires a new command.
MAX_TOKENS: Final = 10_000
# The maximum size of a new user's name. It is limited because every token holds a copy of the name.
MAX_NAME_BYTES: Final = 4096
# A restore raises the auth revision to a multiple of this, which sets earlier signed tokens apart.
_REVISIONS_PER_RESTORE: Final = 1_000_000_000
# The memory overhead of a user, role, role grant or permission, excluding its strings
_ITEM_BYTES: Final = 300
# The size limit on the `_ranges` cache, needed because a role's permissions are copied for each
# role combination that includes the role
_MAX_MERGED_BYTES: Final = 64 << 20


class BadAuth(ValueError):
    """The value is not a valid encoding of users and roles."""


class User(NamedTuple):
    # A bcrypt hash. "" never matches, and None marks a user who needs a client certificate.
    password_hash: str | None
    # In sorted order
    roles: tuple[str, ...] = ()


class Permission(NamedTuple):
    """A permission on a key or range, in the same form as in requests."""

    key: bytes
    range_end: bytes
    kind: int


class Token(NamedTuple):
    user: str
    ttl: int  # seconds
    expiration: int  # cluster time in nanoseconds


class V3Auth:
    """The users, roles and tokens as of the last applied log entry.

    Invariants:
      1. `revision` increases with every change to users and roles.
      2. `revision_in_force` is `revision` while auth is enabled, and 0 otherwise.
      3. All tokens belong to existing users.
      4. `size` is the size of all users and roles.
    """

    def __init__(self) -> None:
        self.enabled = False
        self.users: dict[str, User] = {}
        # The permissions of each role, sorted by key
        self.roles: dict[str, tuple[Permission, ...]] = {}
        # Keyed by digest, and ordered from least to most recently renewed
        self.tokens: dict[bytes, Token] = {}
        self.size = 0
        self.revision = 1
        self.revision_in_force = 0
        # For each user, the auth revision before which signed tokens are invalid. Users without an
        # entry default to `_all_valid_from`.
        self._valid_from: dict[str, int] = {}
        self._all_valid_from = 0
        # Cached permissions by user, cleared on every change
        self._accesses: dict[str, Access] = {}
        # Cached readable and writable ranges by role combination, cleared on every change
        self._ranges: dict[tuple[str, ...], tuple[KeyRanges, KeyRanges]] = {}
        self._merged_bytes = 0

    # -------------------------------------------------------------------------------- queries

    def password_hash(self, user: str) -> str | None:
        found = self.users.get(user)
        return None if found is None else found.password_hash

    def accepts_token_of(self, user: str, revision: int) -> bool:
        """Return whether a user's account and password are unchanged since a login at `revision`.

        Returns False for logins that predate the last restored snapshot, because snapshots don't
        record password changes. Permission changes are ignored, as every request is checked anyway.
        """
        return revision >= self._valid_from.get(user, self._all_valid_from)

    def predates_restore(self, revision: int) -> bool:
        """Return whether a login at `revision` was made before `invalidate_tokens`."""
        return revision < self.revision - self.revision % _REVISIONS_PER_RESTORE

    def access_of(self, user: str) -> Access:
        """Return the permissions of a user. Unknown users have none."""
        access = self._accesses.get(user)
        if access is None:
            access = self._compile(user)
            # Cache only known users: certificates and JWTs can name any number of unknown ones.
            if user in self.users:
                self._accesses[user] = access
        return access

    def writable(self, user: str) -> KeyRanges:
        """Return the key ranges that a user may write, or all keys if auth is disabled."""
        access = self.access_of(user) if self.enabled else None
        return ALL_KEYS if access is None or access.is_root else access.writable

    def kinds_granted(self, role: str, key: bytes, range_end: bytes) -> list[int]:
        """Return the kinds of a role's permissions for exactly this range, in their order."""
        permissions = self.roles.get(role, ())
        start, end = _positions(permissions, key)
        return [found.kind for found in permissions[start:end] if found.range_end == range_end]

    def _compile(self, user: str) -> Access:
        roles = self.users[user].roles if user in self.users else ()
        if roles not in self._ranges:
            size = sum([_role_size(role, self.roles.get(role, ())) for role in roles])
            if self._merged_bytes + size > _MAX_MERGED_BYTES:
                self._forget_accesses()
            self._merged_bytes += size
            self._ranges[roles] = self._merge(roles)
        readable, writable = self._ranges[roles]
        return Access(user, roles, is_root=ROOT in roles, readable=readable, writable=writable)

    def _forget_accesses(self) -> None:
        self._accesses, self._ranges, self._merged_bytes = {}, {}, 0

    def _merge(self, roles: tuple[str, ...]) -> tuple[KeyRanges, KeyRanges]:
        granted = [permission for role in roles for permission in self.roles.get(role, ())]

        def ranges(kind: Type) -> KeyRanges:
            return KeyRanges(
                (permission.key, permission.range_end)
                for permission in granted
                if permission.kind in (kind, Type.READWRITE)
            )

        return ranges(Type.READ), ranges(Type.WRITE)

    # -------------------------------------------------------------------------------- changes

    def add_user(self, name: str, password_hash: str | None) -> None:
        _check_new(name, self.users, USER_NAME_EMPTY, USER_EXISTS)
        self.users[name] = User(password_hash)
        self.size += name_size(name)
        # Invalidate tokens issued to a deleted user of the same name.
        self._valid_from[name] = self.revision + 1
        self._advance()

    def delete_user(self, name: str) -> None:
        self._protect_root(name == ROOT)
        self.size -= _user_size(name, self._user(name))
        del self.users[name]
        self._valid_from.pop(name, None)
        self._drop_tokens(name)
        self._advance()

    def set_password(self, name: str, password_hash: str) -> None:
        user = self._user(name)
        if user.password_hash is not None:
            self.users[name] = user._replace(password_hash=password_hash)
        self._valid_from[name] = self.revision + 1
        self._drop_tokens(name)
        self._advance()

    def grant_role(self, name: str, role: str) -> None:
        user = self._user(name)
        if role != ROOT:
            self._role(role)
        if role not in user.roles:
            self.users[name] = user._replace(roles=tuple(sorted((*user.roles, role))))
            self.size += name_size(role)
            self._advance()

    def revoke_role(self, name: str, role: str) -> None:
        self._protect_root(name == ROOT and role == ROOT)
        if role not in self._user(name).roles:
            raise V3Error(*ROLE_NOT_GRANTED)
        self._take_role(name, role)
        self._advance()

    def add_role(self, name: str) -> None:
        _check_new(name, self.roles, ROLE_NAME_EMPTY, ROLE_EXISTS)
        self.roles[name] = ()
        self.size += name_size(name)
        self._advance()

    def delete_role(self, name: str) -> None:
        self._protect_root(name == ROOT)
        self.size -= _role_size(name, self._role(name))
        del self.roles[name]
        for user_name, user in self.users.items():
            if name in user.roles:
                self._take_role(user_name, name)
        self._advance()

    def grant(self, role: str, key: bytes, range_end: bytes, kind: int) -> None:
        if not key or (range_end not in (b"", b"\0") and range_end <= key):
            raise V3Error(*INVALID_AUTH_CHANGE)
        permissions = self._role(role)
        at, end = _positions(permissions, key)
        while at < end and permissions[at].range_end != range_end:
            at += 1
        rest = permissions[at + 1 if at < end else at :]
        self.roles[role] = (*permissions[:at], Permission(key, range_end, kind), *rest)
        if at == end:
            self.size += permission_size(key, range_end)
        self._advance()

    def revoke(self, role: str, key: bytes, range_end: bytes) -> None:
        permissions = self._role(role)
        start, end = _positions(permissions, key)
        # Remove every match, because data imported from etcd can contain duplicates.
        kept = [
            permission for permission in permissions[start:end] if permission.range_end != range_end
        ]
        if len(kept) == end - start:
            raise V3Error(*PERMISSION_NOT_GRANTED)
        self.roles[role] = (*permissions[:start], *kept, *permissions[end:])
        self.size -= (end - start - len(kept)) * permission_size(key, range_end)
        self._advance()

    def enable(self) -> None:
        if self.enabled:
            return
        if ROOT not in self.users:
            raise V3Error(*NO_ROOT_USER)
        if ROOT not in self.users[ROOT].roles:
            raise V3Error(*NO_ROOT_ROLE)
        self.enabled, self.revision_in_force = True, self.revision

    def disable(self) -> None:
        self.tokens.clear()
        if self.enabled:
            self.enabled = False
            self._all_valid_from = self.revision + 1
            self._valid_from.clear()
            self._advance()

    def _advance(self) -> None:
        """Start a new revision. Must be called after every change to users or roles."""
        self.revision += 1
        self.revision_in_force = self.revision if self.enabled else 0
        self._forget_accesses()

    def _user(self, name: str) -> User:
        if name not in self.users:
            raise V3Error(*USER_NOT_FOUND)
        return self.users[name]

    def _role(self, name: str) -> tuple[Permission, ...]:
        if name not in self.roles:
            raise V3Error(*ROLE_NOT_FOUND)
        return self.roles[name]

    def _take_role(self, name: str, role: str) -> None:
        user = self.users[name]
        self.users[name] = User(
            user.password_hash, tuple([other for other in user.roles if other != role])
        )
        self.size -= user.roles.count(role) * name_size(role)

    def _protect_root(self, is_about_root: bool) -> None:
        """Reject a change that would lock root out of user management."""
        if self.enabled and is_about_root:
            raise V3Error(*INVALID_AUTH_CHANGE)

    # --------------------------------------------------------------------------------- tokens

    def add_token(self, digest: bytes, user: str, ttl: int, now: int) -> None:
        self._user(user)
        if len(self.tokens) >= MAX_TOKENS:
            self._drop_first_token()
        self.tokens[digest] = Token(user, ttl, now + ttl * NANOSECONDS)

    def renew_token(self, digest: bytes, now: int) -> None:
        if (token := self.tokens.pop(digest, None)) is not None:
            self.tokens[digest] = token._replace(expiration=now + token.ttl * NANOSECONDS)

    def invalidate_tokens(self, skipped_revisions: int) -> None:
        """Invalidate the tokens of a restored cluster's predecessors, including signed ones.

        Skipping as many auth revisions as key revisions also passes those of earlier restores.
        """
        self.tokens.clear()
        steps = max(1, skipped_revisions // _REVISIONS_PER_RESTORE)
        first = (self.revision // _REVISIONS_PER_RESTORE + steps) * _REVISIONS_PER_RESTORE
        self.revision = self._all_valid_from = first
        self.revision_in_force = first if self.enabled else 0
        self._valid_from.clear()

    def next_expiration(self) -> int | None:
        """Return the cluster time at which the oldest token expires, or None if there is none."""
        # If members use different token TTLs, a newer token may expire first and be freed late.
        token = next(iter(self.tokens.values()), None)
        return None if token is None else token.expiration

    def expire(self, now: int) -> None:
        while (expiration := self.next_expiration()) is not None and expiration <= now:
            self._drop_first_token()

    def _drop_first_token(self) -> None:
        del self.tokens[next(iter(self.tokens))]

    def _drop_tokens(self, user: str) -> None:
        self.tokens = {digest: token for digest, token in self.tokens.items() if token.user != user}

    # ------------------------------------------------------------------------------ snapshots

    def capture(self) -> Iterator[bytes]:
        """Capture the state, and encode it lazily. Equal states encode identically."""
        users = Table(self.users, lambda name, user: [name, *user])
        roles = Table(self.roles, lambda name, permissions: (name, permissions))
        tokens = [[digest, *token] for digest, token in self.tokens.items()]
        return pack_in_steps([self.revision, self.enabled, users, roles, tokens])

    @staticmethod
    def decode(value: object) -> V3Auth:
        """Rebuild the state from an unpacked capture. Raises BadAuth if `value` is malformed."""
        match value:
            case [int() as revision, bool() as enabled, [*users], [*roles], [*tokens]]:
                auth = V3Auth()
                auth.revision = auth._all_valid_from = revision
                auth.enabled = enabled
                auth.revision_in_force = revision if enabled else 0
                auth.users = dict(map(_decode_user, users))
                auth.roles = dict(map(_decode_role, roles))
                auth.tokens = dict(map(_decode_token, tokens))
                auth.size = auth._measure()
                return auth
            case _:
                raise BadAuth(f"invalid auth state of type {type(value).__name__}")

    def install(self, other: V3Auth) -> None:
        """Replace the state in place, because the services hold references to this object."""
        self.enabled = other.enabled
        self.users = other.users
        self.roles = other.roles
        self.tokens = other.tokens
        self.size = other.size
        self.revision = other.revision
        self.revision_in_force = other.revision_in_force
        self._valid_from = other._valid_from
        self._all_valid_from = other._all_valid_from
        self._forget_accesses()

    def _measure(self) -> int:
        users = sum(starmap(_user_size, self.users.items()))
        return users + sum(starmap(_role_size, self.roles.items()))

    def check(self) -> None:
        in_force = self.revision if self.enabled else 0
        assert self.revision_in_force == in_force, f"{self.revision_in_force} is not {in_force}"
        owners = {token.user for token in self.tokens.values()}
        assert owners <= set(self.users), "a token of an unknown user"
        assert not self.enabled or ROOT in self.users[ROOT].roles, "enabled without root"
        assert self.size == self._measure(), "the size is wrong"


def name_size(name: str) -> int:
    return _ITEM_BYTES + text_size(name)


def permission_size(key: bytes, range_end: bytes) -> int:
    return _ITEM_BYTES + len(key) + len(range_end)


def _user_size(name: str, user: User) -> int:
    return sum(map(name_size, (name, *user.roles)))


def _role_size(name: str, permissions: tuple[Permission, ...]) -> int:
    return name_size(name) + sum(
        permission_size(permission.key, permission.range_end) for permission in permissions
    )


def _positions(permissions: tuple[Permission, ...], key: bytes) -> tuple[int, int]:
    """Return the start and end index of the permissions whose range starts at `key`.

    Uses binary search, because a role can have thousands of permissions.
    """
    start = end = bisect_left(permissions, key, key=attrgetter("key"))
    while end < len(permissions) and permissions[end].key == key:
        end += 1
    return start, end


def _check_new(
    name: str, names: Iterable[str], empty: tuple[int, str], exists: tuple[int, str]
) -> None:
    if not name:
        raise V3Error(*empty)
    if name in names:
        raise V3Error(*exists)


def _decode_user(value: object) -> tuple[str, User]:
    match value:
        case [str() as name, None | str() as password_hash, [*roles]]:
            return name, User(password_hash, tuple(map(_text, roles)))
        case _:
            raise BadAuth("invalid user")  # Omit the value, which may contain a password hash.


def _decode_role(value: object) -> tuple[str, tuple[Permission, ...]]:
    match value:
        case [str() as name, [*permissions]]:
            return name, tuple(map(_decode_permission, permissions))
        case _:
            raise BadAuth(f"invalid role: {value!r:.100}")


def _decode_permission(value: object) -> Permission:
    match value:
        case [bytes() as key, bytes() as range_end, int() as kind]:
            return Permission(key, range_end, kind)
        case _:
            raise BadAuth(f"invalid permission: {value!r:.100}")


def _decode_token(value: object) -> tuple[bytes, Token]:
    match value:
        case [bytes() as digest, str() as user, int() as ttl, int() as expiration]:
            return digest, Token(user, ttl, expiration)
        case _:
            raise BadAuth("invalid token record")


def _text(value: object) -> str:
    if not isinstance(value, str):
        raise BadAuth(f"invalid name: {value!r:.100}")
    return value
