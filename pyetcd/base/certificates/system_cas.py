"""Finds the machine's CA certificates, even with an OpenSSL that was built for another machine."""

import os
import ssl
from typing import Final

# Where Debian, Red Hat, SUSE and Alpine keep them
_BUNDLES: Final = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
)


def trust_system_cas(context: ssl.SSLContext, purpose: ssl.Purpose) -> None:
    context.load_default_certs(purpose)
    if bundle := distribution_bundle():
        context.load_verify_locations(bundle)


def distribution_bundle() -> str | None:
    """Return the distribution's file of CAs, unless OpenSSL or the user has chosen other CAs."""
    paths = ssl.get_default_verify_paths()
    is_chosen = paths.openssl_cafile_env in os.environ or paths.openssl_capath_env in os.environ
    if is_chosen or paths.cafile or paths.capath or os.name != "posix":
        return None
    return next(filter(os.path.isfile, _BUNDLES), None)
