"""What a restore changes about who may use the new cluster."""

from pyetcd.backup.errors import BackupError
from pyetcd.protocol.open_access import V2_IS_OPEN
from pyetcd.v2.shared_root import LOCKED, has_keys, open_only_to_root
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.machine.users import ROOT


def with_access_salt(salt: str, v3: V3State) -> str:
    """Return the salt for the new cluster's IDs, given that of the data.

    The suffix says that `secure_restored` changes the data. Every machine must derive the same one.
    """
    return f"{salt}+access" if v3.auth.users else salt


def enable_auth(v2: V2State, v3: V3State) -> None:
    """Close data that is open, with a root user to whom the members give their root password."""
    auth = v3.auth
    if auth.enabled:
        return
    if ROOT in auth.users:
        auth.delete_user(ROOT)  # Anyone could have chosen its password.
    auth.add_user(ROOT, LOCKED)
    if ROOT not in auth.roles:
        auth.add_role(ROOT)
    auth.grant_role(ROOT, ROOT)
    auth.enable()
    if not v2.auth.users and not v2.auth.roles:
        v2.auth.install(open_only_to_root(LOCKED))


def require_auth(v3: V3State, closing: str, setting: str) -> None:
    """Raise BackupError if a cluster that has a root password in `setting` would be open."""
    if not v3.auth.enabled:
        raise BackupError(
            "authentication is disabled in this data, so the cluster would be open despite its root"
            f" password; to close it, {closing}; to keep it open, remove {setting}"
        )


def secure_restored(v2: V2State, v3: V3State, skipped_revisions: int) -> list[str]:
    """Invalidate all tokens, and close an unused v2 API. Return remarks for the operator."""
    if v3.auth.users:
        v3.auth.invalidate_tokens(skipped_revisions)
    if not v3.auth.enabled:
        return []
    remarks = ["the old cluster's tokens are invalid, so clients must log in again"]
    if v2.auth.enabled:
        return remarks
    if v2.auth.users or v2.auth.roles or has_keys(v2.store):
        return [*remarks, f"unless the members run with --enable-v2=false, {V2_IS_OPEN}"]
    # etcd has no v2 API by default, whereas we would serve it to everyone.
    v2.auth.install(open_only_to_root(v3.auth.password_hash(ROOT)))
    return [*remarks, "the v2 API has no data, so it now admits only root, with the same password"]
