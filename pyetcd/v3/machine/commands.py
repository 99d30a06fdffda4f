"""The commands of the v3 API: the writes that every member executes.

Put, DeleteRange and Txn need no class here, because the request itself is the command. The table in
`state.py` declares every command. Commands contain only hashes of passwords and tokens.
"""

from typing import Final, NamedTuple

from pyetcd.server.commands import AUTOMATIC_USER

# The user of a `Compact` that no client has requested.
AUTOMATIC: Final = AUTOMATIC_USER


class Compact(NamedTuple):
    """Drop the history before a revision."""

    revision: int


class GrantLease(NamedTuple):
    """Add a lease that expires `ttl` seconds after the cluster time of the entry."""

    lease_id: int
    ttl: int


class RevokeLease(NamedTuple):
    """Remove a lease and its keys."""

    lease_id: int
    # The user who must have permission to delete the keys, or "" while auth is disabled
    user: str


class RenewLeases(NamedTuple):
    """Renew leases so that they expire a full TTL after the cluster time of the entry."""

    lease_ids: tuple[int, ...]


class SetAlarm(NamedTuple):
    """Activate or deactivate an alarm of a member."""

    member_id: int
    # Any `AlarmType` except NONE
    kind: int
    is_active: bool


class SetClock(NamedTuple):
    """Record the leader's wall-clock time at the cluster time of this entry."""

    # Unix time in nanoseconds
    clock: int
    # The clock applies retroactively to all changes after this revision.
    since: int


class Revert(NamedTuple):
    """Restore a key range to its content at an earlier revision, as a single new revision."""

    key: bytes
    # Same meaning as in `RangeRequest`
    range_end: bytes
    revision: int
    # Whether to also restore keys whose lease no longer exists
    without_lease: bool


class Undo(NamedTuple):
    """Undo the given revisions within a key range, skipping keys that have changed since."""

    key: bytes
    range_end: bytes
    revisions: tuple[int, ...]
    without_lease: bool

    @property
    def revision(self) -> int:
        """The oldest revision whose content is restored."""
        return min(self.revisions) - 1


class AddUser(NamedTuple):
    name: str
    # None for a passwordless user, who must authenticate with a client certificate
    password_hash: str | None


class DeleteUser(NamedTuple):
    name: str


class ChangePassword(NamedTuple):
    """Replace a user's password. Passwordless users remain passwordless."""

    name: str
    # An empty hash never matches any password.
    password_hash: str


class GrantRole(NamedTuple):
    user: str
    role: str


class RevokeRole(NamedTuple):
    user: str
    role: str


class AddRole(NamedTuple):
    """Create a role without permissions."""

    name: str


class DeleteRole(NamedTuple):
    """Delete a role and revoke it from all users."""

    name: str


class GrantPermission(NamedTuple):
    """Add a permission to a role, replacing any existing permission for the same range."""

    role: str
    key: bytes
    range_end: bytes
    kind: int


class RevokePermission(NamedTuple):
    """Remove the permission for exactly this range from a role."""

    role: str
    key: bytes
    range_end: bytes


class EnableAuth(NamedTuple):
    """Start enforcing permissions on all requests."""


class DisableAuth(NamedTuple):
    """Stop checking permissions, and drop all tokens."""


class AddToken(NamedTuple):
    """Add a token for a user. The token expires `ttl` seconds after its last renewal."""

    digest: bytes
    user: str
    ttl: int


class RenewToken(NamedTuple):
    """Renew a token so that it expires a full TTL after the cluster time of the entry."""

    digest: bytes


# The commands that change users, roles or whether they apply
AUTH_CHANGES: Final = (
    AddUser,
    ChangePassword,
    DeleteUser,
    GrantRole,
    RevokeRole,
    AddRole,
    DeleteRole,
    GrantPermission,
    RevokePermission,
    EnableAuth,
    DisableAuth,
)
