"""Checks on the remote certificate that OpenSSL does not perform: allowed names and revocation.

The checks run at the end of each TLS handshake, so a rejected connection never carries a request.
"""

import logging
import re
import ssl
from collections.abc import Mapping
from contextvars import ContextVar
from ipaddress import ip_address
from itertools import chain
from typing import Any, Final, NamedTuple

from pyetcd.certificates.pem import read_blocks
from pyetcd.system import real_time as time

log = logging.getLogger(__name__)

# How long to wait before logging the same rejection again for the same host
REPEAT_SECONDS: Final = 30.0
# The maximum number of distinct rejections to log within REPEAT_SECONDS
_MAX_LOGGED: Final = 64

# The address of the client whose handshake the current task is handling. Used in log messages.
remote_address: Final[ContextVar[str]] = ContextVar("remote_address", default="unknown address")

# A certificate as `getpeercert` returns it.
Certificate = Mapping[str, Any]


class Checks(NamedTuple):
    """The additional conditions that a port imposes on certificates signed by its CAs."""

    # If not empty, the certificate must have one of these common names.
    common_names: frozenset[str] = frozenset()
    # If not empty, the certificate must be valid for one of these hosts.
    hosts: frozenset[str] = frozenset()
    revoked: frozenset[int] = frozenset()

    def refusal(self, certificate: Certificate, serials: frozenset[int]) -> str:
        """Return why a certificate is rejected, or "" if it is accepted.

        `serials` contains the serial numbers of the whole chain that the remote side sent.
        """
        revoked = serials & self.revoked
        if revoked:
            return f"certificate {min(revoked):x} is revoked"
        name = common_name_in(certificate)
        if self.common_names and name not in self.common_names:
            return f'its common name "{name}" is not allowed'
        if self.hosts and not any(is_valid_for(certificate, host) for host in self.hosts):
            return "it matches none of the allowed host names"
        return ""


class CheckedContext(ssl.SSLContext):
    """A TLS context that checks certificates, and logs the connections that it refuses."""

    checks: Checks
    # The port's name in log messages: "client" or "peer". It is "" for outgoing connections, whose
    # errors are logged by the caller.
    port: str
    # Recent rejections, and when each may be logged again
    _logged: dict[str, float]

    def __new__(cls, protocol: int, checks: Checks, port: str = "") -> "CheckedContext":
        context = super().__new__(cls, protocol)
        context.checks, context.port, context._logged = checks, port, {}
        context.sslobject_class = _Connection
        return context

    def wrap_bio(
        self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, *args: Any, **options: Any
    ) -> ssl.SSLObject:
        """Create the TLS object for a new connection. Called by asyncio and uvloop."""
        connection = super().wrap_bio(incoming, outgoing, *args, **options)
        assert isinstance(connection, _Connection), "it has the class of this context"
        connection.outgoing, connection.remote = outgoing, remote_address.get()
        return connection

    def log_refusal(self, error: ssl.SSLError, remote: str) -> None:
        """Log why a connection to a port was refused, and by which side."""
        reason = _reason(error)
        if self.port and self._is_news(f"{remote.rpartition(':')[0]} {reason}"):
            log.warning(
                "rejected connection on %s endpoint: %s; %s",
                self.port,
                reason,
                _refusing_side(error, reason, f"the {self.port} at {remote}"),
            )

    def _is_news(self, text: str) -> bool:
        """Return whether to log a rejection, suppressing the repeats that retries cause."""
        now = time.monotonic()
        self._logged = {logged: until for logged, until in self._logged.items() if until > now}
        if text in self._logged or len(self._logged) >= _MAX_LOGGED:
            return False
        self._logged[text] = now + REPEAT_SECONDS
        return True


class _Connection(ssl.SSLObject):
    # The TLS output buffer, which the event loop flushes after each handshake step
    outgoing: ssl.MemoryBIO
    remote: str
    # The handshake error, held back so that the event loop can first send the alert to the client
    _refusal: ssl.SSLError | None = None

    def do_handshake(self) -> None:
        """Continue the handshake. Raises SSLError if it needs more data, or has failed."""
        context = self.context
        assert isinstance(context, CheckedContext), "only its connections have this class"
        if self._refusal is not None:
            raise self._refusal
        try:
            super().do_handshake()
        except ssl.SSLWantReadError:
            raise
        except ssl.SSLError as error:
            context.log_refusal(error, self.remote)
            if context.port and self.outgoing.pending:
                # If we raised now, the event loop would drop the alert that tells the client why
                # the handshake failed. Ask for more data instead, until the client disconnects or
                # the handshake times out.
                self._refusal = error
                raise ssl.SSLWantReadError(ssl.SSL_ERROR_WANT_READ, "refused") from error
            raise
        if any(context.checks) and (certificate := self.getpeercert()):
            refusal = context.checks.refusal(certificate, _serials(self))
            if refusal:
                # As in etcd, the message says "client" even if a server's certificate is rejected.
                text = f"client certificate authentication failed: {refusal}"
                failure = ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, text)
                context.log_refusal(failure, self.remote)
                raise failure


def common_name_in(certificate: Certificate) -> str:
    """Return a certificate's common name, or "" if it has none.

    If there are several, the last one is used, as in Go. This matters for Active Directory, which
    lists a user's groups as additional common names before the user's own.
    """
    names = [
        value
        for fields in certificate.get("subject", ())
        for name, value in fields
        if name == "commonName"
    ]
    return str(names[-1]) if names else ""


def is_valid_for(certificate: Certificate, host: str) -> bool:
    """Return whether `host` matches a subject alternative name, using Go's matching rules."""
    names = certificate.get("subjectAltName", ())
    try:
        address = ip_address(host.strip("[]"))
    except ValueError:
        wanted = host.lower().rstrip(".")
        wildcard = re.sub(r"^[^.]+", "*", wanted)
        known = {value.lower().rstrip(".") for kind, value in names if kind == "DNS"}
        return wanted in known or wildcard in known
    return any(ip_address(value) == address for kind, value in names if kind == "IP Address")


def read_revoked(content: bytes) -> frozenset[int]:
    """Return the serial numbers revoked by one or more CRLs in PEM, or a single CRL in DER.

    As in etcd, a CRL applies to all CAs and stays in effect after it expires. Raises ValueError if
    `content` is malformed.
    """
    # Imported lazily, because it is slow to load and few servers use a CRL.
    from cryptography import x509

    lists = [block for block in read_blocks(content) if b"-----BEGIN X509 CRL" in block]
    found = map(x509.load_pem_x509_crl, lists) if lists else [x509.load_der_x509_crl(content)]
    return frozenset(revoked.serial_number for revoked in chain(*found))


def _serials(connection: ssl.SSLObject) -> frozenset[int]:
    """Return the serial numbers of all certificates that the other side has sent."""
    # Use the private `_sslobj`, because `get_unverified_chain` is not public before Python 3.13.
    chain = connection._sslobj.get_unverified_chain() or ()  # type: ignore[attr-defined]
    return frozenset(int(certificate.get_info()["serialNumber"], 16) for certificate in chain)


def _reason(error: ssl.SSLError) -> str:
    """Describe an error, using the wording of OpenSSL or `Checks.refusal`."""
    if hasattr(error, "verify_message"):
        return f"certificate verify failed: {error.verify_message}"
    if isinstance(error, ssl.SSLCertVerificationError) or not error.reason:
        return str(error.args[-1])
    return error.reason.lower().replace("_", " ")


def _refusing_side(error: ssl.SSLError, reason: str, other: str) -> str:
    if "alert" in reason:
        is_certificate = "certificate" in reason or "unknown ca" in reason
        return f"{other} refuses {'the certificate of ' if is_certificate else ''}this member"
    if isinstance(error, ssl.SSLCertVerificationError) or "certificate" in reason:
        return f"this member refuses {other}"
    if reason in ("http request", "wrong version number"):
        return f"{other} connected without TLS"
    return f"caused by {other}"
