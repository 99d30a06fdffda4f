"""Configures a TLS context from a port's files, with errors that name the flag at fault."""

import os
import ssl
from pathlib import Path

from pyetcd.base.certificates.clients import (
    EncryptedKey,
    refuse_passphrase,
    set_security_level,
    verify_as_go_does,
)
from pyetcd.base.certificates.connections import CheckedContext
from pyetcd.base.certificates.files import TlsFiles
from pyetcd.base.certificates.pem import load_cert_chain, load_verify_locations
from pyetcd.base.certificates.system_cas import trust_system_cas
from pyetcd.base.certificates.weakness import REFUSED, Weakness


class TlsError(Exception):
    """The certificates are unusable. The one-line message names the flag and the reason."""


def set_up_server(
    context: CheckedContext, files: TlsFiles, tolerated: frozenset[Weakness]
) -> ssl.SSLContext:
    """Prepare a context for incoming connections, and return it. Raises TlsError."""
    _load(context, files, ssl.Purpose.CLIENT_AUTH, tolerated)
    _load_pair(context, files.prefix, files.cert_file, files.key_file)
    if not files.prefix:
        # The server picks the first of these protocols that the client offers. As in etcd, HTTP/2
        # comes first by default, because a client that offers both may be a proxy forwarding gRPC.
        protocols = ["h2", "http/1.1"]
        context.set_alpn_protocols(protocols[::-1] if files.prefers_http1 else protocols)
    if files.demands_client_certificates:
        context.verify_mode = ssl.CERT_REQUIRED
        # Disable session tickets. Resuming a session skips certificate verification and issues a
        # new ticket, so a client could otherwise avoid verification forever.
        context.options |= ssl.OP_NO_TICKET
        context.num_tickets = 0
    return context


def set_up_client(
    context: CheckedContext, files: TlsFiles, tolerated: frozenset[Weakness]
) -> ssl.SSLContext:
    """Prepare a context for outgoing connections, and return it. Raises TlsError."""
    _load(context, files, ssl.Purpose.SERVER_AUTH, tolerated)
    if files.client_cert_file:
        prefix = f"{files.prefix}client-"
        _load_pair(context, prefix, files.client_cert_file, files.client_key_file)
    elif not files.is_empty:
        _load_pair(context, files.prefix, files.cert_file, files.key_file)
    if files.self_signed is not None or files.skips_verification:
        # If our certificate is self-signed, assume that our peers also use unverifiable ones.
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context


def _load(
    context: CheckedContext, files: TlsFiles, purpose: ssl.Purpose, tolerated: frozenset[Weakness]
) -> None:
    context.minimum_version = files.protocol.lowest
    context.maximum_version = files.protocol.highest
    if files.protocol.ciphers:
        context.set_ciphers(files.protocol.ciphers)
    if files.named():
        context.admits_weak_members = bool(files.prefix)
        # OpenSSL's levels admit either all weak certificates or none.
        is_selective = context.admits_weak_members or bool(tolerated)
        set_security_level(context, 0 if files.allows_weak or is_selective else 1)
        if is_selective and not files.allows_weak:
            context.refused_weaknesses = REFUSED - tolerated
    verify_as_go_does(context)
    authorities = files.authorities()
    for flag, path in authorities:
        _read(flag, path)
        try:
            load_verify_locations(context, path)
        except OSError as error:
            raise TlsError(f"{flag} {path}: no certificates in it ({_reason(error)})") from None
    if not authorities:
        trust_system_cas(context, purpose)


def _load_pair(context: ssl.SSLContext, prefix: str, cert_file: str, key_file: str) -> None:
    cert_flag, key_flag = f"--{prefix}cert-file", f"--{prefix}key-file"
    _read(cert_flag, cert_file)
    _read(key_flag, key_file)
    try:
        load_cert_chain(context, cert_file, key_file, refuse_passphrase)
    except EncryptedKey:
        raise TlsError(
            f"{key_flag} {key_file}: the key has a passphrase, which is not supported; use a key"
            " without one that only this user can read"
        ) from None
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            raise TlsError(
                f"{key_flag} {key_file}: private key does not match public key"
                f" in {cert_flag} {cert_file}"
            ) from None
        raise TlsError(
            f"{cert_flag} {cert_file}, {key_flag} {key_file}:"
            f" not a certificate and its private key in PEM ({_reason(error)})"
        ) from None
    except OSError as error:
        pair = f"{cert_flag} {cert_file}, {key_flag} {key_file}"
        raise TlsError(f"{pair}: {_reason(error)}") from None


def _read(flag: str, path: str) -> bytes:
    """Read a file, or raise a TlsError that includes the path, which OpenSSL's errors omit."""
    try:
        return Path(path).read_bytes()
    except OSError as error:
        raise TlsError(f"{flag}: open {path}: {_reason(error)}") from None


def _reason(error: OSError) -> str:
    if isinstance(error, ssl.SSLError):
        return (error.reason or "unreadable").lower().replace("_", " ")
    return os.strerror(error.errno).lower() if error.errno else str(error)
