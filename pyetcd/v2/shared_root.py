"""The v2 API's root user in a cluster that has one root password for both APIs.

Hashes are salted, so the two users have equal hashes only if one was copied from the other. That is
the only record of a shared password.
"""

from typing import Final

from pyetcd.v2.commands import UpdateUser
from pyetcd.v2.users import GUEST, ROOT, V2Auth

# A well-formed bcrypt hash that no known password has. It is stored in logs, so it cannot change.
LOCKED: Final = "$2a$10$" + "initial.root.password".ljust(53, ".")


class SharedRoot:
    """Implements `pyetcd.v3.services.auth.V2Root`."""

    def __init__(self, auth: V2Auth) -> None:
        self._auth = auth

    @property
    def password_hash(self) -> str | None:
        return self._auth.password_hash(ROOT)

    def follow(self, old_hash: str, new_hash: str) -> UpdateUser | None:
        old_hash, new_hash = old_hash or LOCKED, new_hash or LOCKED
        is_needed = self.password_hash == old_hash != new_hash
        return UpdateUser(ROOT, new_hash, (), ()) if is_needed else None


def open_only_to_root(v3_hash: str | None) -> V2Auth:
    """Return v2 users that admit only root, with the password of the v3 API's root."""
    auth = V2Auth()
    auth.create_user(ROOT, v3_hash or LOCKED, None, may_exist=False)
    # If this role did not exist, `enable` would create it with full access.
    auth.create_role(GUEST, ((), ()))
    auth.enable()
    return auth
