"""One-line explanations of connection failures, worded like those of etcd's own client."""

import sys
from typing import Final

from pyetcd.base.certificates.advice import HOW_TO_RENEW_CLIENTS
from pyetcd.client.errors import Symptom

# OpenSSL's verification codes for a self-signed certificate or an unknown issuer.
_UNKNOWN_AUTHORITY: Final = (18, 19, 20, 21)
# The code for an expired certificate anywhere in the chain
_EXPIRED: Final = 10
# The codes for a certificate that lacks the host name or the IP address
_MISMATCH: Final = (62, 64)


def symptom_of(error: Exception, *, is_connected: bool) -> Symptom | None:
    """Classify a failure to connect, or one on an established connection."""
    if is_connected:
        needs_tls = isinstance(error, ConnectionResetError) or _requires_certificate(error)
    elif isinstance(error, ConnectionRefusedError):
        return Symptom.REFUSED
    else:
        needs_tls = getattr(error, "verify_code", 0) in _UNKNOWN_AUTHORITY
    return Symptom.NEEDS_TLS if needs_tls else None


def is_tls_error(error: OSError) -> bool:
    """Return whether an error is an `ssl.SSLError`.

    This does not import `ssl`, because the import would slow down commands that don't use TLS.
    """
    ssl = sys.modules.get("ssl")
    return ssl is not None and isinstance(error, ssl.SSLError)


def not_connected(error: Exception, address: tuple[str, int] | str, endpoint: str) -> str:
    """Explain a failure to connect to a host and port, or to a unix socket."""
    if isinstance(address, str):
        place = f"unix {address}"
    else:
        host, port = address
        place = f"tcp [{host}]:{port}" if ":" in host else f"tcp {host}:{port}"
    if isinstance(error, ConnectionRefusedError):
        return f"dial {place}: connect: connection refused"
    if getattr(error, "reason", "") == "WRONG_VERSION_NUMBER":
        return f"{endpoint} does not speak TLS; use http://"
    if isinstance(error, ConnectionResetError) and not str(error):
        return f"dial {place}: the server closed the connection; if it has no TLS, use http://"
    if _has_own_expired(error):  # TLS 1.2 reports this during the handshake.
        return f"dial {place}: {reason_of(error, endpoint)}"
    return f"dial {place}: {untrusted(error) or getattr(error, 'strerror', '') or error}"


def untrusted(error: Exception) -> str:
    """Explain why the server's certificate was rejected, or return "" for other errors."""
    if getattr(error, "verify_code", 0) in _UNKNOWN_AUTHORITY:
        advice = "specify the CA with --cacert, tls_context(ca_file=...) or etcd3's ca_cert"
        return f"x509: certificate signed by unknown authority; {advice}"
    if getattr(error, "verify_code", 0) == _EXPIRED:
        advice = f"renew the server's certificate or its CA ({HOW_TO_RENEW_CLIENTS})"
        return f"certificate has expired; {advice}"
    message: str = getattr(error, "verify_message", "")
    if getattr(error, "verify_code", 0) in _MISMATCH:
        advice = "a certificate with only a common name must be reissued with a subjectAltName"
        return f"{message.removesuffix('.')}; {advice}"
    return message


def _has_own_expired(error: Exception) -> bool:
    return "ALERT_CERTIFICATE_EXPIRED" in str(error)


def _requires_certificate(error: Exception) -> bool:
    return "ALERT_CERTIFICATE_REQUIRED" in str(error)


def closed(endpoint: str, *, may_need_tls: bool = True) -> str:
    """Suggest why the server may have closed the connection without responding."""
    advice = "it has stopped, has too many connections, "
    if endpoint.startswith("https:"):
        advice += "or requires a client certificate that is valid and not revoked"
    elif may_need_tls:
        advice += "speaks TLS and needs https://, or is a proxy for HTTP/2 only"
    else:
        advice += "or is a proxy for HTTP/2 only"
    return f"{endpoint} closed the connection without a response; {advice}"


def refuses_certificate(error: Exception) -> bool:
    """Return whether the server rejected the client certificate, and thus the request.

    In TLS 1.3, the client finishes its handshake before the server verifies the certificate, so the
    rejection arrives as a TLS alert in response to the first request.
    """
    text = str(error)
    return "_ALERT_" in text and ("CERTIFICATE" in text or "UNKNOWN_CA" in text)


def lacks_trust(error: Exception) -> bool:
    """Return whether the client needs another certificate or CA to talk to this server."""
    return refuses_certificate(error) or getattr(error, "verify_code", 0) in _UNKNOWN_AUTHORITY


def reason_of(error: Exception, endpoint: str) -> str:
    """Explain why a request on an established connection did not get a complete response."""
    # Windows reports an abort if a request was sent after the server had closed the connection.
    if isinstance(error, ConnectionResetError | ConnectionAbortedError):
        return closed(endpoint)
    text = str(error)
    if _requires_certificate(error):
        advice = (
            "pass --cert and --key, tls_context(cert_file=..., key_file=...), or etcd3's cert_cert"
            " and cert_key"
        )
        return f"{endpoint} requires a client certificate; {advice}"
    if refuses_certificate(error):
        advice = "use one that is valid and signed by its --trusted-ca-file"
        if _has_own_expired(error):
            advice = f"it has expired, so renew it ({HOW_TO_RENEW_CLIENTS})"
            advice += ", unless the member's clock is wrong"
        return f"{endpoint} refuses the certificate of this client; {advice}: {text}"
    return text or type(error).__name__
