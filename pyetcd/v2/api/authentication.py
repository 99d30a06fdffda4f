"""Checks the permissions of requests.

Some rules are etcd 2.3.8's:

- An Authorization header that is no Basic credential is refused. Its sender is no guest.
- `recursive` makes no difference for guests.
- A watch is checked when it begins, and continues after a revocation.
"""

import logging
from typing import Final

from pyetcd.authentication.passwords import Passwords
from pyetcd.http import Handler, Request
from pyetcd.http.json_body import answer_message
from pyetcd.v2.api.sessions import Rights, Sessions, Users
from pyetcd.v2.users import Access, V2Auth

log = logging.getLogger(__name__)

_READING: Final = frozenset((b"GET", b"HEAD"))


class Guard:
    """Admits requests or refuses them."""

    def __init__(self, auth: V2Auth, passwords: Passwords, administrators: Users[Rights]) -> None:
        """`administrators` are the users of the v3 API.

        While their permissions are checked, they decide about everything except keys.
        """
        self.auth = auth
        self.passwords = passwords
        self.sessions = Sessions(auth, passwords)
        self._administrators = Sessions(administrators, passwords)
        self._guest_access = auth.guest_access()
        self._guest_revision = auth.revision

    @property
    def checks_v3(self) -> bool:
        """Whether authentication is enabled for the v3 API."""
        return self._administrators.users.enabled

    def admits(
        self,
        request: Request,
        key: bytes,
        *,
        recursive: bool,
        again: Handler,
        refuse: Handler,
    ) -> bool:
        """Return whether the sender may read or write a key. Authentication must be enabled.

        If not, this function has called `refuse`, or will call `again` after the check of a
        password. A slash at the end of the key matters.
        """
        header = request.header(b"authorization")
        access: Access | None
        if header:
            access = self.sessions.access(request, header, again, refuse)
            if access is None:
                return False
        else:
            access = self._access_of_guests()
            recursive = False
        if access.allows(key, write=request.method not in _READING, recursive=recursive):
            return True
        # Without the key, because everybody can set the log level, and keys can be secret.
        log.debug("auth: access to a key refused")
        refuse(request)
        return False

    def admits_root(self, request: Request, again: Handler) -> bool:
        """Return whether the sender has the role root, or authentication is disabled.

        If not, this function has refused the request, or will call `again` after the check of a
        password.
        """
        sessions: Sessions[Rights] = self.sessions
        if self.checks_v3:
            sessions = self._administrators
        if not sessions.users.enabled:
            return True
        header = request.header(b"authorization")
        if not header:
            refuse_access(request)
            return False
        access = sessions.access(request, header, again, refuse_access)
        if access is None:
            return False
        if not access.is_root:
            refuse_access(request)
        return access.is_root

    def root_only(self, handler: Handler) -> Handler:
        """Return a handler that calls the given one for requests of root."""

        def handle(request: Request) -> None:
            if self.admits_root(request, handle):
                handler(request)

        return handle

    def _access_of_guests(self) -> Access:
        if self._guest_revision != self.auth.revision:
            self._guest_access = self.auth.guest_access()
            self._guest_revision = self.auth.revision
        return self._guest_access


def refuse_access(request: Request) -> None:
    """Refuse a sender that does not have the role root."""
    answer_message(request, 401, "Insufficient credentials")
