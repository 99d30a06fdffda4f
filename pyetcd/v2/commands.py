"""The v2 API's commands, which change keys, users and roles.

The commands are registered in `state.py`. A TTL counts from the cluster time that is recorded in
the command's log entry.
"""

from typing import Final, NamedTuple, TypeAlias

_NANOSECONDS: Final = 1_000_000_000
_INT64_MAX: Final = (1 << 63) - 1
_UINT64: Final = 1 << 64

# A list of names in the order that the client sent them. None stands for JSON null, which etcd
# distinguishes from [].
Names: TypeAlias = tuple[str, ...] | None
# The key patterns that a role may access, as (readable, writable)
Permissions: TypeAlias = tuple[Names, Names]


class Ttl(NamedTuple):
    seconds: int  # as sent by the client, from 0 to 2**64 - 1
    # The wall-clock time on the member that received the request, in Unix nanoseconds. It is used
    # only to show clients an expiration time, and does not affect when the key expires.
    wall_time: int


class Set(NamedTuple):
    path: str
    value: str
    directory: bool
    ttl: Ttl | None
    refresh: bool


class Create(NamedTuple):
    """Create a key, failing if it already exists."""

    path: str
    value: str
    directory: bool
    ttl: Ttl | None


class CreateInOrder(NamedTuple):
    """Create a key in a directory, using the store index as its name."""

    path: str
    value: str
    directory: bool
    ttl: Ttl | None


class Update(NamedTuple):
    path: str
    value: str
    ttl: Ttl | None
    refresh: bool


class CompareAndSwap(NamedTuple):
    """Update a key if it matches `prev_value` and `prev_index` ("" and 0 match anything)."""

    path: str
    value: str
    prev_value: str
    prev_index: int
    ttl: Ttl | None
    refresh: bool


class Delete(NamedTuple):
    path: str
    directory: bool
    recursive: bool


class CompareAndDelete(NamedTuple):
    """Remove a key if it matches `prev_value` and `prev_index` ("" and 0 match anything)."""

    path: str
    prev_value: str
    prev_index: int


class CreateUser(NamedTuple):
    """Create a user. If the user exists and `may_exist` is true, set the password instead."""

    name: str
    # An empty hash keeps the password of an existing user, and is rejected for a new one.
    password_hash: str
    roles: Names
    may_exist: bool


class UpdateUser(NamedTuple):
    name: str
    # An empty hash keeps the current password.
    password_hash: str
    grant: tuple[str, ...]
    revoke: tuple[str, ...]


class DeleteUser(NamedTuple):
    name: str


class CreateRole(NamedTuple):
    name: str
    permissions: Permissions
    # Fields of the request that etcd stores but otherwise ignores
    grant: Permissions | None
    revoke: Permissions | None


class UpdateRole(NamedTuple):
    name: str
    grant_read: tuple[str, ...]
    grant_write: tuple[str, ...]
    revoke_read: tuple[str, ...]
    revoke_write: tuple[str, ...]


class DeleteRole(NamedTuple):
    name: str


class EnableAuth(NamedTuple):
    """Start enforcing permissions on all requests."""


class DisableAuth(NamedTuple):
    """Stop checking permissions."""


# The commands that change users, roles or whether they apply
AUTH_CHANGES: Final = (
    CreateUser,
    UpdateUser,
    DeleteUser,
    CreateRole,
    UpdateRole,
    DeleteRole,
    EnableAuth,
    DisableAuth,
)


def ttl_expiration(ttl_seconds: int, now: int) -> int:
    """Return the expiration time for a TTL (0 to 2**64 - 1 seconds) that starts at `now`.

    As in etcd, the result wraps around as a signed 64-bit integer: 10**10 seconds yields a date in
    the distant past, which most commands treat as "never", and 2**64 - 1 yields one second ago.
    """
    expiration = (now + ttl_seconds * _NANOSECONDS) % _UINT64
    return expiration if expiration <= _INT64_MAX else expiration - _UINT64
