"""Audits the HTTP routes that are not v3 methods, which are those of the v2 API.

A route's handler needs no audit code, unless it changes something. It then calls
`Request.record_change` once it has checked the permission. The outcome follows from the status.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, Protocol

from pyetcd.audit.classes import Audit
from pyetcd.audit.log import DENIED, FAILED, OK, UNKNOWN, AuditLog, Event, Sender, Target
from pyetcd.http import Handler, Request

_UNAUTHORIZED: Final = 401
_READING: Final = (b"GET", b"HEAD")


class Describer(Protocol):
    def sender_of(self, request: Request) -> Sender: ...

    def targets_of(self, request: Request, change: object) -> Sequence[Target]:
        """Return what a request acts on. `change` is its command, if it has one yet."""

    def has_prefix(self, request: Request, prefixes: tuple[bytes, ...]) -> bool:
        """Return whether a request for keys can reach a key with one of the prefixes."""


class HttpAudit:
    def __init__(self, audit: AuditLog, describer: Describer) -> None:
        self.log = audit
        self.describer = describer

    def observed(self, path: bytes, handler: Handler, kind: Audit) -> Handler:
        """Wrap a route's handler so that its denials and its requests of `kind` are recorded."""
        audit, describer = self.log, self.describer
        if not audit.is_enabled and kind is not Audit.ADMIN:
            return handler
        # Further parts of the path name the target, as in /v2/auth/users/root.
        denials = _Denials(self, "/".join(path.decode().rstrip("/").split("/")[:4]))
        is_for_keys = kind is Audit.KEYS
        is_optional = kind is Audit.DENIALS or (is_for_keys and not audit.write_prefixes)

        def handle(request: Request) -> None:
            request.observer = denials
            if not is_optional:
                is_read = request.method in _READING
                prefixes = audit.read_prefixes if is_read else audit.write_prefixes
                if not is_for_keys or describer.has_prefix(request, prefixes):
                    request.observer = _Exchange(self, denials, kind, request)
                    request.is_audited = True
            handler(request)

        return handle


class _Denials:
    """Observes all requests of a route that are recorded only if they are denied."""

    def __init__(self, audit: HttpAudit, path: str) -> None:
        self._audit = audit
        self._path = path

    def method_of(self, request: Request) -> str:
        return f"{request.method.decode()} {self._path}"

    def on_change(self, request: Request, change: object, again: Handler) -> bool:
        return True

    def on_response(self, request: Request, status: int) -> None:
        if status == _UNAUTHORIZED:
            self._deny(request, "", _error(status))

    def on_revoked(self, request: Request, user: str) -> None:
        self._deny(request, user, "the login is no longer valid")

    def _deny(self, request: Request, user: str, error: str) -> None:
        describer = self._audit.describer
        sender, targets = describer.sender_of(request), describer.targets_of(request, None)
        sender = sender._replace(user=user or sender.user)
        self._audit.log.deny(self.method_of(request), sender, targets, error)


class _Exchange:
    """Observes one audited request."""

    def __init__(self, audit: HttpAudit, denials: _Denials, kind: Audit, request: Request) -> None:
        self._audit = audit
        self._denials = denials
        self._kind = kind
        # Save the connection's details, which are gone once the client disconnects.
        self._connection = Sender("", request.certificate_serial, request.remote_address)
        self._event: Event | None = None

    def on_change(self, request: Request, change: object, again: Handler) -> bool:
        if self._event is not None:
            return True
        self._event = self._describe(request, change)
        self._event.action = f"v2.{type(change).__name__}"
        return self._event.start(partial(_resume, again, request))

    def on_response(self, request: Request, status: int) -> None:
        self._denials.on_response(request, status)
        outcome = OK if status < 400 else DENIED if status == _UNAUTHORIZED else FAILED
        if self._event is not None:
            self._event.finish(UNKNOWN if status >= 500 else outcome, _error(status))
        elif self._kind is Audit.KEYS and status in (200, 404):
            # Other statuses do not show that the client had permission, so anyone could cause them.
            self._describe(request, None).finish(outcome, _error(status))

    def on_revoked(self, request: Request, user: str) -> None:
        self._denials.on_revoked(request, user)

    def _describe(self, request: Request, change: object) -> Event:
        describer = self._audit.describer
        sender = self._connection._replace(user=describer.sender_of(request).user)
        method, targets = self._denials.method_of(request), describer.targets_of(request, change)
        return self._audit.log.event(self._kind, method, sender, targets)


def _resume(again: Callable[[Request], None], request: Request) -> None:
    try:
        again(request)
    except Exception as bug:
        request.crash(bug)


def _error(status: int) -> str:
    # The response's own message is not recorded, because a failed comparison quotes values.
    return f"HTTP status {status}" if status >= 400 else ""
