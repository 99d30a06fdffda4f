"""Maps the Authorization headers of v2 requests to their users' permissions.

The v2 API has no tokens, so the first request with a header counts as the login: `Passwords` checks
it, and the audit log records it. Later requests find the session by a keyed digest of the header.
A session always reflects the user's current permissions, and is dropped when the password changes.

Each host must log in before it can use a session. Otherwise, anyone could try passwords against the
sessions of others, without waiting for a hash.
"""

import base64
import logging
import re
import secrets
from collections.abc import Callable
from functools import partial
from hashlib import blake2b
from typing import Any, Final, Protocol

from pyetcd.audit.log import AuditLog, Sender
from pyetcd.audit.notices import INCORRECT_PASSWORD, UNKNOWN_USER, V2_LOGIN
from pyetcd.base.passwords import Passwords, hash_and_requester
from pyetcd.http import Handler, Request

log = logging.getLogger(__name__)

# The maximum number of sessions (a few megabytes in total). If a session is evicted, its next
# request counts as a new login.
MAX_SESSIONS: Final = 10_000

_SCHEME: Final = b"basic "
_BASE64: Final = re.compile(rb"(?:[0-9A-Za-z+/]{4})*(?:[0-9A-Za-z+/]{2}==|[0-9A-Za-z+/]{3}=)?")


class Rights(Protocol):
    @property
    def is_root(self) -> bool:
        """Whether the user has the root role, which permits everything."""


class Users[A: Rights](Protocol):
    """The users of either the v2 or the v3 API."""

    @property
    def enabled(self) -> bool:
        """Whether permissions are checked."""

    @property
    def revision(self) -> int:
        """A counter that increases with every change to users or roles."""

    def password_hash(self, user: str) -> str | None:
        """Return a user's password hash, or None if the user is unknown or has no password."""

    def access_of(self, user: str) -> A:
        """Return the permissions of a user."""


class Sessions[A: Rights]:
    """The sessions of authenticated users, and the password checks in progress.

    Invariants:
      1. Each session belongs to a password that bcrypt has accepted.
      2. Every check has at least one request waiting for it.
    """

    def __init__(self, users: Users[A], passwords: Passwords, audit: AuditLog) -> None:
        self._audit = audit
        self.users = users
        self._passwords = passwords
        self._mac = blake2b(key=secrets.token_bytes(32), digest_size=32)
        # Keyed by the digest of the Authorization header, oldest first
        self._sessions: dict[bytes, _Session[A]] = {}
        # The digests with the hosts that have logged in with them, oldest first
        self._hosts: dict[tuple[bytes, str], None] = {}
        # Checks in progress, keyed by (header digest, stored password hash)
        self._checks: dict[tuple[bytes, str], _Check] = {}

    def access(self, request: Request, header: bytes, again: Handler, refuse: Handler) -> A | None:
        """Return the permissions of the sender, or None if the sender has no session.

        None means that `refuse` has been called, or that either `refuse` or `again` will be called
        once the password has been checked.
        """
        users = self.users
        digest = self._digest(header)
        session = self._sessions.get(digest)
        if session is not None and (digest, _host_of(request)) in self._hosts:
            if session.revision == users.revision:
                return session.access
            if users.password_hash(session.name) == session.password_hash:
                session.renew(users)
                return session.access
            del self._sessions[digest]
        self._verify(request, header, digest, again, refuse)
        return None

    def user_of(self, header: bytes) -> str:
        """Return the user who has logged in with this Authorization header, or "" if none has."""
        session = self._sessions.get(self._digest(header)) if self.users.enabled else None
        return "" if session is None else session.name

    def _digest(self, header: bytes) -> bytes:
        mac = self._mac.copy()
        mac.update(header)
        return mac.digest()

    def _verify(
        self, request: Request, header: bytes, digest: bytes, again: Handler, refuse: Handler
    ) -> None:
        credential = read_credential(header)
        if credential is None:
            log.debug("auth: malformed credentials")
            refuse(request)
            return
        name, password = credential
        stored = self.users.password_hash(name)
        stored, requester = hash_and_requester(stored, request.remote_address, name)
        key = (digest, stored)
        check = self._checks.get(key)
        if check is None:
            check = self._checks[key] = _Check()
            done = partial(self._checked, key, name)
            check.cancel = self._passwords.check(password, stored, requester, done)
        check.waiting[request] = (again, refuse)
        request.on_disconnect = partial(self._leave, key, request)

    def _leave(self, key: tuple[bytes, str], request: Request) -> None:
        """Detach a request from a password check, and cancel the check if no requests remain."""
        check = self._checks[key]
        del check.waiting[request]
        if not check.waiting:
            del self._checks[key]
            check.cancel()

    def _checked(self, key: tuple[bytes, str], name: str, is_right: bool) -> None:
        check = self._checks.pop(key, None)
        if check is None:
            return  # All waiting clients have disconnected.
        if is_right:
            self._sessions[key[0]] = _Session(name, key[1])
            _drop_excess(self._sessions)
        self._record(next(iter(check.waiting)), name, is_right=is_right)
        for request, (again, refuse) in check.waiting.items():
            request.on_disconnect = None
            if is_right:
                self._hosts[key[0], _host_of(request)] = None
                _drop_excess(self._hosts)
            (again if is_right else refuse)(request)

    def _record(self, request: Request, name: str, *, is_right: bool) -> None:
        error = "" if is_right else INCORRECT_PASSWORD
        if not is_right and self.users.password_hash(name) is None:
            name, error = "", UNKNOWN_USER
        sender = Sender(name, request.certificate_serial, request.remote_address)
        self._audit.login(V2_LOGIN, sender, error)


class _Session[A: Rights]:
    __slots__ = ("access", "name", "password_hash", "revision")

    def __init__(self, name: str, password_hash: str) -> None:
        self.name = name
        self.password_hash = password_hash
        # `users.revision` is never 0 while auth is enabled, so 0 forces a `renew` on first use.
        self.revision = 0
        self.access: A

    def renew(self, users: Users[A]) -> None:
        self.access = users.access_of(self.name)
        self.revision = users.revision


class _Check:
    __slots__ = ("cancel", "waiting")

    def __init__(self) -> None:
        self.waiting: dict[Request, tuple[Handler, Handler]] = {}
        # A callback that cancels the check, assigned by `Sessions._verify` once the check starts
        self.cancel: Callable[[], object]


def _host_of(request: Request) -> str:
    return request.remote_address.rpartition(":")[0]


def _drop_excess(oldest_first: dict[Any, Any]) -> None:
    if len(oldest_first) > MAX_SESSIONS:
        del oldest_first[next(iter(oldest_first))]


def read_credential(header: bytes) -> tuple[str, bytes] | None:
    """Parse a Basic Authorization header into (user, password), or return None if malformed."""
    if header[: len(_SCHEME)].lower() != _SCHEME:
        return None
    # Match Go's decoder, which ignores line breaks and is stricter about padding than Python's.
    encoded = header[len(_SCHEME) :].translate(None, b"\r\n")
    if _BASE64.fullmatch(encoded) is None:
        return None
    name, colon, password = base64.b64decode(encoded).partition(b":")
    return (name.decode("utf-8", "surrogateescape"), password) if colon else None
