"""Checks whether requests are permitted.

These rules follow etcd 2.3.8:
- A request with a non-Basic Authorization header is rejected rather than treated as a guest.
- `recursive` is ignored when checking a guest's permissions.
- A watch continues after its permission is revoked. `watch_login.py` rechecks only its credentials.
"""

import logging
from typing import Final

from pyetcd.audit.log import AuditLog
from pyetcd.base.passwords import Passwords
from pyetcd.http import Handler, Request
from pyetcd.http.json_body import answer_message
from pyetcd.v2.api.sessions import Rights, Sessions, Users
from pyetcd.v2.users import ROOT, Access, V2Auth

log = logging.getLogger(__name__)

_READING: Final = frozenset((b"GET", b"HEAD"))


class Guard:
    def __init__(
        self,
        auth: V2Auth,
        passwords: Passwords,
        administrators: Users[Rights],
        audit: AuditLog | None = None,
    ) -> None:
        """Create a guard. `administrators` are the users of the v3 API.

        While v3 auth is enabled, requests that require root are checked against the v3 users only.
        """
        self.auth = auth
        self.passwords = passwords
        audit = audit or AuditLog()
        self.sessions = Sessions(auth, passwords, audit)
        self._administrators = Sessions(administrators, passwords, audit)
        self._guest_access = auth.guest_access()
        self._guest_revision = auth.revision

    @property
    def checks_v3(self) -> bool:
        return self._administrators.users.enabled

    @property
    def shared_root_hash(self) -> str | None:
        """The hash of root's password if both APIs share it; see `pyetcd/v2/shared_root.py`."""
        stored = self.auth.password_hash(ROOT)
        return stored if stored == self._administrators.users.password_hash(ROOT) else None

    def user_of(self, request: Request) -> str:
        """Return the user whose password the request was found to carry, or "" if there is none."""
        header = request.header(b"authorization")
        if not header:
            return ""
        return self.sessions.user_of(header) or self._administrators.user_of(header)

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

        False means that `refuse` has been called, or that either `refuse` or `again` will be called
        once the password has been checked. A trailing slash in the key is significant.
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
        # Don't log the key, even at debug level, because it may be secret.
        log.debug("auth: access to a key refused")
        refuse(request)
        return False

    def admits_root(self, request: Request, again: Handler) -> bool:
        """Return True if authentication is disabled or the sender has the root role.

        False means that the request has been rejected, or that its password is still being checked
        and `again` will be called if the password is correct.
        """
        sessions = self._administrators if self.checks_v3 else self.sessions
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
        """Wrap a handler so that it serves only root, after telling the audit log."""

        def handle(request: Request) -> None:
            if self.admits_root(request, handle) and request.record_change(request, handle):
                handler(request)

        return handle

    def _access_of_guests(self) -> Access:
        if self._guest_revision != self.auth.revision:
            self._guest_access = self.auth.guest_access()
            self._guest_revision = self.auth.revision
        return self._guest_access


def refuse_access(request: Request) -> None:
    answer_message(request, 401, "Insufficient credentials")
