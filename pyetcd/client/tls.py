"""Creates TLS contexts for clients."""

import os
import ssl

from pyetcd.base.certificates.clients import (
    EncryptedKey,
    client_context,
    refuse_passphrase,
    set_security_level,
)
from pyetcd.client.errors import BadSetting


def tls_context(
    *, ca_file: str = "", cert_file: str = "", key_file: str = "", crl_file: str = ""
) -> ssl.SSLContext:
    """Return a TLS context to pass as a client's `tls` argument.

    `ca_file` holds the certificate authority (CA) to trust instead of the system's CAs. `cert_file`
    and `key_file` hold the client's certificate and key for mutual TLS (mTLS). Servers whose
    certificates appear in the revocation list `crl_file` are rejected. When a file changes, new
    connections use the new contents, so certificates can be rotated without a restart.

    Raises BadSetting if a file is unreadable or invalid.
    """
    if bool(cert_file) != bool(key_file):
        raise BadSetting(
            f"KeyFile and CertFile must both be present[key: {key_file}, cert: {cert_file}]"
        )
    try:
        context = client_context(ca_file or None)
    except (OSError, ssl.SSLError) as error:
        raise BadSetting(f"cannot use the CA file {ca_file}: {error.strerror or error}") from error
    if crl_file:
        try:
            context.load_verify_locations(os.path.abspath(crl_file))
        except (OSError, ssl.SSLError) as error:
            raise BadSetting(
                f"cannot use the CRL file {crl_file}: {error.strerror or error}"
            ) from error
        if not context.cert_store_stats()["crl"]:
            raise BadSetting(f"the CRL file {crl_file} has no list of revoked certificates")
        context.verify_flags |= ssl.VerifyFlags.VERIFY_CRL_CHECK_LEAF
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    if ca_file or cert_file:
        # A member whose own certificate is weak keeps working, so its clients must too.
        set_security_level(context, 0)
    if cert_file:
        try:
            context.load_cert_chain(
                os.path.abspath(cert_file), os.path.abspath(key_file), password=refuse_passphrase
            )
        except EncryptedKey:
            raise BadSetting(
                f"the key {key_file} has a passphrase; use a key without one that only this user"
                " can read"
            ) from None
        except (OSError, ssl.SSLError) as error:
            reason = error.strerror or error
            raise BadSetting(
                f"cannot use the certificate {cert_file} with the key {key_file}: {reason}"
            ) from error
    return context
