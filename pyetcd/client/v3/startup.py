"""When a program that can do without the cluster starts anyway, and when it must fail instead."""

from http import HTTPStatus
from typing import Final

from pyetcd.client.errors import BAD_LOGINS, PermissionDenied, Refused, Unavailable, bare
from pyetcd.client.transport import CONTINUE_SECONDS

# How long such a program waits for the cluster: enough to skip a hung member and ask the next one
START_SECONDS: Final = CONTINUE_SECONDS + 0.4


def denies_access(error: Exception) -> bool:
    """Return whether credentials or permissions are at fault, which waiting would not fix."""
    if isinstance(error, Unavailable):
        return any(attempt.is_untrusted for attempt in error.attempts)
    return isinstance(error, Refused) and (
        isinstance(error, PermissionDenied)
        or error.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
        or bare(error.message).startswith((*BAD_LOGINS, "etcdserver: user name is empty"))
    )
