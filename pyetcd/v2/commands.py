"""The commands of the v2 API: writes of keys, and changes of users and roles.

The table in `state.py` declares them. A ttl counts from the cluster time of the command's entry.
"""

from typing import Final, NamedTuple, TypeAlias

_NANOSECONDS: Final = 1_000_000_000
_INT64_MAX: Final = (1 << 63) - 1
_UINT64: Final = 1 << 64

# In the order of the client's JSON. None stands for null, which etcd distinguishes from [].
Names: TypeAlias = tuple[str, ...] | None
# Patterns of the keys that may be read, and of those that may be written.
Permissions: TypeAlias = tuple[Names, Names]


class Ttl(NamedTuple):
    """The time to live of a key."""

    seconds: int  # as the client gave it, 0 to 2**64 - 1
    # The wall clock of the member that took the request, in nanoseconds since the epoch. Clients
    # are shown this plus the ttl as the expiration. It decides nothing.
    wall_time: int


class Set(NamedTuple):
    """Create or replace a key."""

    path: str
    value: str
    directory: bool
    ttl: Ttl | None
    refresh: bool


class Create(NamedTuple):
    """Create a key that must not exist."""

    path: str
    value: str
    directory: bool
    ttl: Ttl | None


class CreateInOrder(NamedTuple):
    """Create a key below a directory, named by its index."""

    path: str
    value: str
    directory: bool
    ttl: Ttl | None


class Update(NamedTuple):
    """Change a key that must exist."""

    path: str
    value: str
    ttl: Ttl | None
    refresh: bool


class CompareAndSwap(NamedTuple):
    """Change a key if its value and index match; "" and 0 match any."""

    path: str
    value: str
    prev_value: str
    prev_index: int
    ttl: Ttl | None
    refresh: bool


class Delete(NamedTuple):
    """Remove a key or a directory."""

    path: str
    directory: bool
    recursive: bool


class CompareAndDelete(NamedTuple):
    """Remove a key if its value and index match; "" and 0 match any."""

    path: str
    prev_value: str
    prev_index: int


class CreateUser(NamedTuple):
    """Create a user, or set the password of an existing one if `may_exist`."""

    name: str
    # "" keeps the password of an existing user, and is refused for a new one.
    password_hash: str
    roles: Names
    may_exist: bool


class UpdateUser(NamedTuple):
    """Change the password or the roles of a user."""

    name: str
    # "" keeps the password.
    password_hash: str
    grant: tuple[str, ...]
    revoke: tuple[str, ...]


class DeleteUser(NamedTuple):
    """Remove a user."""

    name: str


class CreateRole(NamedTuple):
    """Create a role."""

    name: str
    permissions: Permissions
    # Parts of the request that etcd stores and ignores.
    grant: Permissions | None
    revoke: Permissions | None


class UpdateRole(NamedTuple):
    """Change the permissions of a role."""

    name: str
    grant_read: tuple[str, ...]
    grant_write: tuple[str, ...]
    revoke_read: tuple[str, ...]
    revoke_write: tuple[str, ...]


class DeleteRole(NamedTuple):
    """Remove a role."""

    name: str


class EnableAuth(NamedTuple):
    """Check the permissions of all requests from now on."""


class DisableAuth(NamedTuple):
    """Stop checking permissions."""


def ttl_expiration(ttl_seconds: int, now: int) -> int:
    """Return the time at which a key expires that gets this ttl (0 to 2**64 - 1) now.

    The result wraps around in 64 bits with a sign, as in etcd: 10**10 seconds lead to a date long
    past, which most commands take for "never", and 2**64 - 1 to one second ago.
    """
    expiration = (now + ttl_seconds * _NANOSECONDS) % _UINT64
    return expiration if expiration <= _INT64_MAX else expiration - _UINT64
