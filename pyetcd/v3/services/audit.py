"""Audits the v3 methods, as the `audit` column of their table says.

`Guard` reports denials. Other records come from a wrapper that runs after the permission check, so
that clients without permission cannot cause them. Methods with nothing to record have no wrapper.
"""

from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Any, Final

from pyetcd.audit.classes import Audit
from pyetcd.audit.log import DENIED, FAILED, OK, UNKNOWN, AuditLog, Event, Sender, Target
from pyetcd.audit.notices import INCORRECT_PASSWORD, UNKNOWN_USER, has_notice
from pyetcd.protocol import v3_errors as errors
from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.lease import LeaseRevokeRequest, LeaseTimeToLiveRequest
from pyetcd.protocol.messages.rpc import PutRequest, TxnResponse
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.v3.audit_targets import has_prefix, targets_of
from pyetcd.v3.methods import BY_REQUEST
from pyetcd.v3.row import Effect, Row, Unchecked
from pyetcd.v3.services.guard import Guard
from pyetcd.v3.transport.call import Call, UnaryMethod

# How many parts of a denied transaction are recorded
_MAX_DENIED_TARGETS: Final = 8
_DENIALS: Final = frozenset(
    message
    for _, message in (
        *(errors.PERMISSION_REFUSED, errors.USER_NAME_EMPTY),
        *(errors.INVALID_TOKEN, errors.OLD_AUTH_REVISION),
    )
)
# The status codes after which a change may still take effect
_UNCERTAIN: Final = (errors.UNAVAILABLE, errors.CANCELED, errors.INTERNAL)
_READING: Final = ("compare", "range")
_CANCELLED: Final = (errors.CANCELED, "the call was cancelled")


class V3Audit:
    """Implements `pyetcd.v3.services.guard.Auditor`."""

    def __init__(self, audit: AuditLog, guard: Guard) -> None:
        self._log = audit
        self._guard = guard
        if audit.is_enabled:
            guard.auditor = self

    def sender_of(self, call: Call) -> Sender:
        if not self._log.is_enabled:
            return Sender(address=call.remote_address)
        return Sender(self._guard.sender_of(call), call.certificate_serial, call.remote_address)

    def on_denied(self, request: Message, call: Call, sender: Sender, error: V3Error) -> None:
        targets = [*islice(targets_of(request), _MAX_DENIED_TARGETS)] or [{}]
        self._log.deny(call.method_name, sender, targets, error.message)

    def on_watch(self, request: Message, call: Call, user: str) -> None:
        row = BY_REQUEST[type(request)]
        if row.audit is Audit.KEYS and self._log.read_prefixes:
            if targets := self._audited_keys(request, is_read=True):
                sender = self.sender_of(call)._replace(user=user)
                self._log.event(row.audit, row.name, sender, targets).finish(OK)

    def audited(self, row: Row, method: UnaryMethod) -> UnaryMethod:
        """Wrap a method so that its admitted calls are recorded."""
        if row.audit is Audit.LOGINS:
            return partial(self._log_in, row, method)
        if row.audit is Audit.KEYS:
            is_read = row.effect is Effect.READS
            is_needed = bool(self._log.read_prefixes if is_read else self._log.write_prefixes)
        else:
            is_needed = self._log.is_enabled and row.audit is not Audit.DENIALS
        is_needed = is_needed or has_notice(row.name)
        return partial(self._call, row, method) if is_needed else method

    def _log_in(self, row: Row, method: UnaryMethod, request: Any, call: Call) -> None:
        login = _Login(self._log, self._guard, row.name, request.name, self.sender_of(call))
        _AuditedCall(call, login.finish, is_change=False).run(method, request)

    def _call(self, row: Row, method: UnaryMethod, request: Message, call: Call) -> None:
        kind, is_read = row.audit, row.only_reads(request)
        if is_read and row.effect is not Effect.READS:
            kind = Audit.KEYS  # This request only lists alarms, or previews a change.
        if kind is Audit.KEYS:
            targets = self._audited_keys(request, is_read=is_read)
        else:
            targets = [*targets_of(request)]
        if not targets:
            method(request, call)
            return
        event = self._log.event(kind, row.name, self.sender_of(call), targets)
        is_delegated = row.permission is Unchecked.DELEGATED
        is_change = kind is not Audit.KEYS or any(
            not is_read and target.get("operation") not in _READING for target in targets
        )
        # The inner requests of a lock or election are only checked later.
        starts = is_change and (not is_delegated or self._may_write(targets[0], call))
        finish = event.finish if starts else partial(_finish_unless_denied, event)
        audited = _AuditedCall(call, finish, is_change=is_change)
        if not starts or event.start(partial(self._resume, method, request, audited)):
            audited.run(method, request)

    def _resume(self, method: UnaryMethod, request: Message, call: _AuditedCall) -> None:
        """Run a method whose record is written, unless the permission was revoked meanwhile."""
        try:
            self._guard.admit(request, call, method, call.fail)
        except V3Error as error:
            call.fail(error)
        except Exception as bug:
            call.crash(bug)

    def _may_write(self, target: Target, call: Call) -> bool:
        key = target.get("key")
        return self._guard.permits(PutRequest(key if isinstance(key, bytes) else b""), call)

    def _audited_keys(self, request: Message, *, is_read: bool) -> list[Target]:
        """Return the targets of a request that have an audited prefix."""
        reads, writes = self._log.read_prefixes, self._log.write_prefixes
        if isinstance(request, (LeaseRevokeRequest, LeaseTimeToLiveRequest)):
            lease = self._guard.state.store.leases.get(request.ID)
            if lease is None or (isinstance(request, LeaseTimeToLiveRequest) and not request.keys):
                return []
            is_audited = any(key.startswith(reads if is_read else writes) for key in lease.keys)
            return [*targets_of(request)] if is_audited else []
        return [
            target
            for target in targets_of(request)
            if "key" in target
            and has_prefix(
                target, reads if is_read or target.get("operation") in _READING else writes
            )
        ]


def _finish_unless_denied(event: Event, outcome: str, error: str, details: Target | None) -> None:
    if outcome != DENIED:
        event.finish(outcome, error, details)


class _Login:
    def __init__(
        self, audit: AuditLog, guard: Guard, method: str, name: str, sender: Sender
    ) -> None:
        self._record = partial(audit.login, method)
        self._auth = guard.auth
        self._name = name
        self._sender = sender

    def finish(self, outcome: str, error: str, details: Target | None) -> None:
        is_known = self._name in self._auth.users
        if error == errors.AUTH_FAILED[1]:
            error = INCORRECT_PASSWORD if is_known else UNKNOWN_USER
        self._record(self._sender._replace(user=self._name if is_known else ""), error)


class _AuditedCall:
    """Reports the outcome of a call. Attributes not defined here are delegated to the call."""

    def __init__(
        self, call: Call, finish: Callable[[str, str, Target | None], None], *, is_change: bool
    ) -> None:
        self._call = call
        self._finish = finish
        self._is_change = is_change

    def __getattr__(self, name: str) -> Any:
        return getattr(self._call, name)

    def run(self, method: UnaryMethod, request: Message) -> None:
        try:
            method(request, self)
        except V3Error as error:
            self._report(error)
            raise

    def send(self, message: Message) -> None:
        if not self._is_change:
            self._finish(OK, "", None)
        self._call.send(message)

    def answer(self, message: Message) -> None:
        details: Target | None = None
        if isinstance(message, TxnResponse):
            details = {"succeeded": message.succeeded}
        self._finish(OK, "", details)
        self._call.answer(message)

    def end(self) -> None:
        if self._call.is_closed:
            self._report(V3Error(*_CANCELLED))
        else:
            self._finish(OK, "", None)
        self._call.end()

    def fail(self, error: V3Error) -> None:
        self._report(error)
        self._call.fail(error)

    def crash(self, error: Exception) -> None:
        self._report(V3Error(errors.INTERNAL, "etcdserver: internal error"))
        self._call.crash(error)

    def on_cancel(self, callback: Callable[[], None]) -> None:
        self._call.on_cancel(partial(self._on_cancel, callback))

    def _on_cancel(self, callback: Callable[[], None]) -> None:
        self._report(V3Error(*_CANCELLED))
        callback()

    def _report(self, error: V3Error) -> None:
        message = error.message
        # Locks, elections and leadership transfers report timeouts with the code UNKNOWN.
        is_uncertain = error.code in _UNCERTAIN or message.startswith(errors.TIMED_OUT[1])
        if message in _DENIALS:
            outcome = DENIED
        elif self._is_change and is_uncertain and message != errors.NOT_SENT[1]:
            outcome = UNKNOWN
        else:
            outcome = FAILED
        self._finish(outcome, message, None)
