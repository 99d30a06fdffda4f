"""The commands of the v3 API: the writes that every member executes.

Passwords and tokens are never part of a command, only their hashes.
"""

from typing import NamedTuple, TypeAlias

from pyetcd.server.commands import command
from pyetcd.v3.messages.rpc import DeleteRangeRequest, PutRequest, TxnRequest

# Commands on keys are the requests of the clients.
command(40)(PutRequest)
command(41)(DeleteRangeRequest)
command(42)(TxnRequest)


@command(43)
class Compact(NamedTuple):
    """Drop the history before a revision."""

    revision: int


@command(44)
class GrantLease(NamedTuple):
    """Add a lease that expires `ttl` seconds after the cluster time of the entry."""

    lease_id: int
    ttl: int


@command(45)
class RevokeLease(NamedTuple):
    """Remove a lease and its keys."""

    lease_id: int
    # Who must be permitted to delete the keys; "" while auth is disabled
    user: str


@command(46)
class RenewLeases(NamedTuple):
    """Let leases expire a full TTL after the cluster time of the entry."""

    lease_ids: tuple[int, ...]


@command(47)
class SetAlarm(NamedTuple):
    """Activate or deactivate an alarm of a member."""

    member_id: int
    # An `AlarmType`, except NONE
    kind: int
    is_active: bool


@command(48, version=2)
class SetClock(NamedTuple):
    """Tell all members what the clock of the leader shows at the cluster time of this entry."""

    # In nanoseconds since 1970
    clock: int
    # The leader's clock also dates the changes after this revision.
    since: int


@command(49, version=2)
class Revert(NamedTuple):
    """Give the keys of a range the content that they had at a revision, in one new revision."""

    key: bytes
    # As in requests
    range_end: bytes
    revision: int
    # Also restore keys whose lease has ended
    without_lease: bool


@command(63, version=3)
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


@command(50)
class AddUser(NamedTuple):
    """Create a user."""

    name: str
    # None for a user without a password, who needs a client certificate
    password_hash: str | None


@command(51)
class DeleteUser(NamedTuple):
    """Remove a user."""

    name: str


@command(52)
class ChangePassword(NamedTuple):
    """Replace the password of a user, unless the user has none."""

    name: str
    # "" matches no password.
    password_hash: str


@command(53)
class GrantRole(NamedTuple):
    """Give a role to a user."""

    user: str
    role: str


@command(54)
class RevokeRole(NamedTuple):
    """Take a role from a user."""

    user: str
    role: str


@command(55)
class AddRole(NamedTuple):
    """Create a role without permissions."""

    name: str


@command(56)
class DeleteRole(NamedTuple):
    """Remove a role, also from its users."""

    name: str


@command(57)
class GrantPermission(NamedTuple):
    """Add a permission to a role, or change the kind of the permission for the same range."""

    role: str
    key: bytes
    range_end: bytes
    kind: int


@command(58)
class RevokePermission(NamedTuple):
    """Remove the permission for exactly this range from a role."""

    role: str
    key: bytes
    range_end: bytes


@command(59)
class EnableAuth(NamedTuple):
    """Check the permissions of all requests from now on."""


@command(60)
class DisableAuth(NamedTuple):
    """Stop checking permissions, and drop all tokens."""


@command(61)
class AddToken(NamedTuple):
    """Add a token for a user. It expires `ttl` seconds after its last renewal."""

    digest: bytes
    user: str
    ttl: int


@command(62)
class RenewToken(NamedTuple):
    """Let a token expire a full TTL after the cluster time of the entry."""

    digest: bytes


AuthCommand: TypeAlias = (
    AddUser
    | DeleteUser
    | ChangePassword
    | GrantRole
    | RevokeRole
    | AddRole
    | DeleteRole
    | GrantPermission
    | RevokePermission
    | EnableAuth
    | DisableAuth
    | AddToken
    | RenewToken
)
