"""The v2 API's root user in a cluster that has one root password for both APIs.

Hashes are salted, so the two users have equal hashes only if one was copied from the other. That is
the only record of a shared password.
"""

from typing import Final

from pyetcd.server.commands import Command
from pyetcd.v2 import commands
from pyetcd.v2.commands import UpdateUser
from pyetcd.v2.store import Store
from pyetcd.v2.users import GUEST, ROOT, Role, V2Auth

# A well-formed bcrypt hash that no known password has. It is stored in logs, so it cannot change.
LOCKED: Final = "$2a$10$" + "initial.root.password".ljust(53, ".")
# The guest role of an API that `auth enable` has closed. The revocation has no effect, but tells it
# from the role of a cluster that was created with a password, which `auth disable` leaves alone.
_CLOSED_GUEST: Final = Role(GUEST, ((), ()), None, (("/*",), ("/*",)))


class SharedRoot:
    """Implements `pyetcd.v3.services.auth.V2Root`."""

    def __init__(self, auth: V2Auth, store: Store) -> None:
        self._auth = auth
        self._store = store

    @property
    def password_hash(self) -> str | None:
        return self._auth.password_hash(ROOT)

    def follow(self, old_hash: str, new_hash: str) -> UpdateUser | None:
        old_hash, new_hash = old_hash or LOCKED, new_hash or LOCKED
        is_needed = self.password_hash == old_hash != new_hash
        return UpdateUser(ROOT, new_hash, (), ()) if is_needed else None

    def next_step(self, v3_hash: str | None, *, closes: bool) -> Command | None:
        auth, root_hash = self._auth, v3_hash or LOCKED
        is_marked = auth.roles == {GUEST: _CLOSED_GUEST}
        has_only_root = [*auth.users] == [ROOT] and self.password_hash == root_hash
        if self._store.events.size or has_keys(self._store):
            return None
        if not auth.users and not auth.roles:
            return commands.CreateRole(*_CLOSED_GUEST) if closes else None
        if is_marked and not auth.users:
            root = commands.CreateUser(ROOT, root_hash, None, may_exist=False)
            return root if closes else commands.DeleteRole(GUEST)
        if is_marked and has_only_root and auth.enabled:
            return None if closes else commands.DisableAuth()
        if is_marked and has_only_root:
            return commands.EnableAuth() if closes else commands.DeleteUser(ROOT)
        return None


def has_keys(store: Store) -> bool:
    return any(node.path != "/" for node in store.nodes())


def open_only_to_root(v3_hash: str | None) -> V2Auth:
    """Return v2 users that admit only root, with the password of the v3 API's root."""
    auth = V2Auth()
    auth.create_user(ROOT, v3_hash or LOCKED, None, may_exist=False)
    # If this role did not exist, `enable` would create it with full access.
    auth.create_role(GUEST, ((), ()))
    auth.enable()
    return auth
