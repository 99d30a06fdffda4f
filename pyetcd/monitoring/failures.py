"""Records what happened to a request that did not bring a member's report.

`issues/connections.py` derives its advice from this record. The health report is public, so the
record has only a host and a port, and never the credentials of a URL or the body of a response.
"""

import socket
from enum import Enum, auto
from ssl import SSLError
from typing import Final, NamedTuple

from pyetcd.base.certificates.connections import FAILED_CHECK
from pyetcd.base.parsers.plain_text import plain_text
from pyetcd.server.cluster.peer_pages import Unreachable
from raft.transport.addresses import address_text, describe, is_path, parse_url
from raft.transport.dialing import DNS_LOOKUP, StepTimeout

_MAX_DETAIL: Final = 200


class Symptom(Enum):
    """How far a request got, in ascending order."""

    UNRESOLVED = auto()
    # The connection timed out, or the network has no route.
    NO_RESPONSE = auto()
    REFUSED = auto()
    # The kernel accepted the connection, but the handshake or the request timed out.
    SILENT = auto()
    CLOSED = auto()
    OTHER_PROGRAM = auto()
    # The requesting member rejected the certificate of the other one, or the other way round.
    UNTRUSTED = auto()
    DISTRUSTS = auto()
    OTHER_MEMBER = auto()
    OTHER_CLUSTER = auto()


class Failure(NamedTuple):
    symptom: Symptom
    address: str = ""
    # The reason in the words of the resolver, the kernel or OpenSSL, or the ID that responded
    detail: str = ""
    uses_tls: bool = False

    @property
    def is_answered(self) -> bool:
        """Whether a program has sent a response. A mere connection may end at a proxy."""
        return self.symptom.value >= Symptom.OTHER_PROGRAM.value

    @property
    def may_be_delay(self) -> bool:
        """Whether a shortage of CPU could explain it."""
        return self.symptom in (Symptom.NO_RESPONSE, Symptom.SILENT)


def failure_at(url: str, symptom: Symptom, detail: str = "") -> Failure:
    try:
        host, port, uses_tls = parse_url(url)
    except ValueError:
        return Failure(symptom, "its invalid peer URL")
    address = host if is_path(host) else address_text(host, port)
    address, detail = plain_text(address, _MAX_DETAIL), plain_text(detail, _MAX_DETAIL)
    return Failure(symptom, address, detail, uses_tls)


def classify(url: str, error: StepTimeout | Unreachable) -> Failure:
    """Return the failure that an error of a request to `url` stands for."""
    if isinstance(error, StepTimeout):
        if error.is_connected:
            return failure_at(url, Symptom.SILENT, f"the {error.step} timed out")
        if error.step == DNS_LOOKUP:
            return failure_at(url, Symptom.UNRESOLVED, "the lookup timed out")
        return failure_at(url, Symptom.NO_RESPONSE, "the connection timed out")
    match error.__cause__:
        case SSLError() as cause:
            return _classify_tls(url, cause)
        case socket.gaierror() as cause:
            return failure_at(url, Symptom.UNRESOLVED, cause.strerror or "")
        case ConnectionRefusedError() | FileNotFoundError():  # The latter is from a Unix socket.
            return failure_at(url, Symptom.REFUSED)
        case ConnectionError():
            return failure_at(url, Symptom.CLOSED)
        case OSError() as cause if cause.errno is not None:
            return failure_at(url, Symptom.NO_RESPONSE, str(describe(cause, "connect")))
        case ValueError() | None:
            return failure_at(url, Symptom.NO_RESPONSE, "the request could not be sent")
        case _:
            return failure_at(url, Symptom.OTHER_PROGRAM, "the response is not valid HTTP")


def _classify_tls(url: str, error: SSLError) -> Failure:
    reason = (getattr(error, "reason", None) or "").lower().replace("_", " ")
    if isinstance(error, ValueError):  # Only a failed verification is also a ValueError.
        detail = getattr(error, "verify_message", "") or str(error.args[-1])
        # Our own checks use etcd's words, which say "client" even for a server's certificate.
        detail = detail.removeprefix(FAILED_CHECK)
        return failure_at(url, Symptom.UNTRUSTED, detail.rstrip("."))
    if "alert" in reason:
        return failure_at(url, Symptom.DISTRUSTS, reason[reason.index("alert") :])
    if not reason or "eof" in reason:
        return failure_at(url, Symptom.CLOSED)
    return failure_at(url, Symptom.OTHER_PROGRAM, f"the response is not TLS: {reason}")
