"""Client errors that have no etcd error code.

Errors with a code are subclasses of `pyetcd.errors.EtcdError`. The messages in this module match
those of etcd's own client, because those are the messages that people search for.
"""

from dataclasses import dataclass, field
from enum import Enum, auto
from functools import cached_property
from typing import Final

CLOSED: Final = "the client is closed"
FORKED: Final = (
    "this process was forked, and the locks, leases, watches, mappings and scans of its parent"
    " cannot be used here; create them after the fork"
)
NO_QUORUM: Final = "the cluster may have lost quorum; for a diagnosis, run: pyetcdctl health"
# How servers reject a user name or password
BAD_LOGINS: Final = (
    "etcdserver: authentication failed, invalid user ID or password",
    "auth: authentication failed, password was given for no password user",
)
# Texts from etcd or pyetcd that suggest that a member is running but cannot reach a quorum
_QUORUM_TEXTS: Final = (
    "there is no connection available",
    "has no connection to a majority",
    "etcdserver: no leader",
    "does not serve clients yet",
    "etcdserver: request timed out",
    "context deadline exceeded",
    "responded: Internal Server Error",  # the v2 auth API's response without a quorum
)


def with_hint(message: str, hint: str = "") -> str:
    """Return an error message with a hint, if there is one, on a line of its own."""
    return f"{message}\n{hint}" if hint else message


class ClientError(Exception):
    """The base class of the errors that a request can raise."""


class BadSetting(ClientError):
    """An endpoint, certificate file or domain that the caller specified is invalid."""


class Closed(ClientError, RuntimeError):
    """The client was closed, or another thread exited the `with` block of a watch."""

    def __init__(self, message: str = CLOSED) -> None:
        super().__init__(message)


class NoEndpoints(ClientError):
    """The list of endpoints is empty."""

    def __str__(self) -> str:
        return "client: no endpoints available"


class NotEtcd(ClientError):
    """The response did not come from an etcd server."""

    @cached_property
    def hint(self) -> str:
        """Advice about the client's settings, or ""."""
        return "".join(self.args[1:])

    def __str__(self) -> str:
        text = (
            "client: response is invalid json. "
            "The endpoint is probably not valid etcd cluster endpoint."
        ) + "".join(f" ({status})" for status in self.args[:1])
        return with_hint(text, self.hint)


class Refused(ClientError):
    """The server rejected the request, for example because of a missing permission.

    Attributes:
        status: The HTTP status code.
        message: The server's reason, followed by any hint.
        hint: Advice about the client's settings, or "".
    """

    def __init__(self, status: int, message: str = "", *, hint: str = "") -> None:
        super().__init__(status, message)
        self.status = status
        self.message = with_hint(message or f"unexpected status code {status}", hint)
        self.hint = hint

    def __str__(self) -> str:
        return self.message


class PermissionDenied(Refused):
    """The user's roles do not allow the request."""


class LeaseNotFound(Refused):
    """The request names a lease that has expired, was revoked or never existed."""


class QuotaExceeded(Refused):
    """The cluster has reached its storage quota, and rejects writes until space is freed."""


class RevisionCompacted(Refused):
    """The request names a revision that has been compacted."""


# etcd's own clients also tell these errors apart by their messages, because they share their codes.
_KINDS: Final = {
    "etcdserver: permission denied": PermissionDenied,
    "etcdserver: requested lease not found": LeaseNotFound,
    "etcdserver: mvcc: database space exceeded": QuotaExceeded,
    "etcdserver: mvcc: required revision has been compacted": RevisionCompacted,
}


def refusal(status: int, message: str) -> Refused:
    """Return the most specific exception for an error of the v3 API."""
    return _KINDS.get(bare(message), Refused)(status, message)


def bare(message: str) -> str:
    """Strip the "rpc error: code = ... desc = " that Go adds to an error that it passes on."""
    return message.partition(" desc = ")[2] if message.startswith("rpc error: ") else message


class Symptom(Enum):
    """A kind of failure for which the client has advice, or waits."""

    REFUSED = auto()  # Nothing listens at the address.
    NEEDS_TLS = auto()  # A CA and a client certificate might have helped.
    NO_QUORUM = auto()  # The member runs, but may be unable to reach a quorum.


@dataclass(frozen=True, slots=True)
class Attempt:
    """Why a request failed at one endpoint."""

    endpoint: str
    reason: str
    # True if the request was never sent or was rejected up front, so it cannot have been applied.
    unsent: bool = False
    # True if the client could not connect to the endpoint.
    unreachable: bool = True
    symptom: Symptom | None = field(default=None, compare=False, repr=False)
    # True if the member rejected the client's certificate, or has one from an unknown CA.
    is_untrusted: bool = field(default=False, compare=False, repr=False)


def _suggests_no_quorum(attempt: Attempt) -> bool:
    is_reported = any(text in attempt.reason for text in _QUORUM_TEXTS)
    return is_reported or attempt.symptom is Symptom.NO_QUORUM


class Unavailable(ClientError):
    """No endpoint was able to execute the request.

    Attributes:
        attempts: Why each endpoint failed.
        maybe_done: Whether the request was a write that may have been applied. The client never
            retries such a write.
        hint: Advice about the client's settings, or "".
    """

    def __init__(
        self, attempts: tuple[Attempt, ...], *, maybe_done: bool = False, hint: str = ""
    ) -> None:
        super().__init__(attempts, maybe_done)
        self.attempts = attempts
        self.maybe_done = maybe_done
        self.hint = hint

    def __reduce__(self) -> tuple[object, ...]:
        # By default, `pickle` and `copy` would pass `maybe_done` by position.
        return type(self), (self.attempts,), {**vars(self), "args": self.args}

    def __str__(self) -> str:
        return with_hint("; ".join(self.lines), self.hint)

    @property
    def suggests_no_quorum(self) -> bool:
        """Whether a member seems to be running without a quorum."""
        return any(map(_suggests_no_quorum, self.attempts))

    @property
    def lines(self) -> list[str]:
        """The lines of the message: etcd's usual summary, each endpoint's error, and any advice."""
        lines = ["client: etcd cluster is unavailable or misconfigured"]
        lines += (
            f"error #{number}: {attempt.reason}" for number, attempt in enumerate(self.attempts)
        )
        if self.suggests_no_quorum:
            lines.append(NO_QUORUM)
        if self.maybe_done:
            lines.append("the write may have been applied")
        return lines

    @property
    def unreachable(self) -> bool:
        """Whether every endpoint was unreachable."""
        return all(attempt.unreachable for attempt in self.attempts)
