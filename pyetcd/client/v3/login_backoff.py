"""Spaces out logins with a rejected password, each of which costs a member a bcrypt hash."""

import copy
from typing import Final

from pyetcd.base.system import real_time as time
from pyetcd.client.errors import Refused

# A program may try a few times while its user is being created, and should then succeed at once.
_FREE_REJECTIONS: Final = 5
_MAX_PAUSE_SECONDS: Final = 10.0


class LoginBackoff:
    """The rejections of a client's password since its last successful login."""

    def __init__(self) -> None:
        self._rejection: Refused | None = None
        self._count = 0
        self._first_at = self._retry_at = 0.0

    def check(self) -> None:
        """Raise the last rejection again if it is too early for another login."""
        if self._rejection is not None and time.monotonic() < self._retry_at:
            raise copy.copy(self._rejection)

    def record(self, rejection: Refused) -> None:
        """Pause the logins for half as long as they have been failing, up to a limit."""
        now = time.monotonic()
        if not self._count:
            self._first_at = now
        self._count += 1
        if self._count > _FREE_REJECTIONS:
            self._rejection = rejection
            self._retry_at = now + min((now - self._first_at) / 2, _MAX_PAUSE_SECONDS)

    def reset(self) -> None:
        self._rejection, self._count = None, 0
