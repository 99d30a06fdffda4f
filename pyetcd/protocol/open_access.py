"""Warnings about data that remains unprotected after `auth enable`.

Each API has its own keys and users. The server log and `pyetcdctl` share these messages.
"""

from typing import Final

# Shown after enabling v3 authentication. The commands pass `--user root` because the v3 root user
# now also manages v2 users.
V2_IS_OPEN: Final = (
    "anyone can still read and write the keys of the v2 API; to prevent that, start all members"
    " with --enable-v2=false, or run: ETCDCTL_API=2 pyetcdctl --user root user add root;"
    " ETCDCTL_API=2 pyetcdctl --user root auth enable"
)
# Shown after enabling authentication for the v2 API
V3_IS_OPEN: Final = (
    "anyone can still read and write the keys of the v3 API; to prevent that, run: ETCDCTL_API=3"
    " pyetcdctl user add root; ETCDCTL_API=3 pyetcdctl auth enable"
)
GUESTS_ARE_ADMITTED: Final = (
    "clients without a user can still read and write the keys of the v2 API, because the role"
    " guest permits it; to prevent that, run: ETCDCTL_API=2 pyetcdctl --user root role revoke"
    " guest --path '/*' --readwrite"
)
# Shown after changing the password of the v3 API's root user
V2_ROOT_IS_SEPARATE: Final = (
    "the root user of the v2 API has a separate password, which has not changed; to change it, run:"
    " ETCDCTL_API=2 pyetcdctl --user root user passwd root"
)
