"""Warns once per process if the client's certificate or a server's is about to expire."""

import logging
import ssl
import threading
from contextlib import suppress
from datetime import UTC, datetime

from pyetcd.base.certificates.advice import HOW_TO_RENEW_CLIENTS
from pyetcd.base.certificates.clients import RenewingContext
from pyetcd.base.certificates.expiry import Expiry, validity_of
from pyetcd.base.certificates.pem import read_certificates

log = logging.getLogger(__name__)

# Acquired by the thread that warns, and never released
_warned = threading.Lock()


def warn_of_expiry(
    context: ssl.SSLContext, connection: ssl.SSLObject | ssl.SSLSocket | None = None
) -> None:
    """Check the certificate of a context, and that of the server with which it has shaken hands."""
    if _warned.locked():
        return
    warnings = []
    if isinstance(context, RenewingContext) and (path := context.certificate_file):
        for own in read_certificates(path)[:1]:
            warnings.append(_warning(own, f"the client certificate {path}"))
    # The expiry of a certificate that nobody verifies does no harm.
    if connection is not None and context.verify_mode != ssl.CERT_NONE:
        # If the server has already rejected the client, the request will report why.
        with suppress(ValueError, OSError):
            served = connection.getpeercert(binary_form=True) or b""
            warnings.append(_warning(served, f"the certificate of {connection.server_hostname}"))
    if any(warnings) and _warned.acquire(blocking=False):
        problems = ", and ".join(filter(None, warnings))
        log.warning("%s; renew the certificates (%s)", problems, HOW_TO_RENEW_CLIENTS)


def _warning(certificate: bytes, name: str) -> str:
    try:
        start, end = validity_of(certificate)
    except ValueError:
        return ""  # Only OpenSSL decides whether a certificate is usable.
    return Expiry(end, name).late_warning(start, datetime.now(UTC))
