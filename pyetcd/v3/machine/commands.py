"""The commands of the v3 API: the writes that every member executes.

Put, DeleteRange and Txn need no class here, because the request itself is the command. The table in
`state.py` declares all of them. Passwords and tokens are never part of one, only their hashes.
"""

from typing import NamedTuple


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
    # Who must be permitted to delete the keys; "" while auth is disabled
    user: str


class RenewLeases(NamedTuple):
    """Let leases expire a full TTL after the cluster time of the entry."""

    lease_ids: tuple[int, ...]


class SetAlarm(NamedTuple):
    """Activate or deactivate an alarm of a member."""

    member_id: int
    # An `AlarmType`, except NONE
    kind: int
    is_active: bool


class SetClock(NamedTuple):
    """Tell all members what the clock of the leader shows at the cluster time of this entry."""

    # In nanoseconds since 1970
    clock: int
    # The leader's clock also dates the changes after this revision.
    since: int


class Revert(NamedTuple):
    """Give the keys of a range the content that they had at a revision, in one new revision."""

    key: bytes
    # As in requests
    range_end: bytes
    revision: int
    # Also restore keys whose lease has ended
    without_lease: bool


class Undo(NamedTuple):
    """Reverse what certain revisions did to a range, except for keys that have changed since."""

    key: bytes
    range_end: bytes
    revisions: tuple[int, ...]
    without_lease: bool

    @property
    def revision(self) -> int:
        """The oldest revision whose content is restored."""
        return min(self.revisions) - 1


class AddUser(NamedTuple):
    """Create a user."""

    name: str
    # None for a user without a password, who needs a client certificate
    password_hash: str | None


class DeleteUser(NamedTuple):
    """Remove a user."""

    name: str


class ChangePassword(NamedTuple):
    """Replace the password of a user, unless the user has none."""

    name: str
    # "" matches no password.
    password_hash: str


class GrantRole(NamedTuple):
    """Give a role to a user."""

    user: str
    role: str


class RevokeRole(NamedTuple):
    """Take a role from a user."""

    user: str
    role: str


class AddRole(NamedTuple):
    """Create a role without permissions."""

    name: str


class DeleteRole(NamedTuple):
    """Remove a role, also from its users."""

    name: str


class GrantPermission(NamedTuple):
    """Add a permission to a role, or change the kind of the permission for the same range."""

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
    """Check the permissions of all requests from now on."""


class DisableAuth(NamedTuple):
    """Stop checking permissions, and drop all tokens."""


class AddToken(NamedTuple):
    """Add a token for a user. It expires `ttl` seconds after its last renewal."""

    digest: bytes
    user: str
    ttl: int


class RenewToken(NamedTuple):
    """Let a token expire a full TTL after the cluster time of the entry."""

    digest: bytes
