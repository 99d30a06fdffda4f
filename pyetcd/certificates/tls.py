"""Builds TLS contexts from the configured certificate files, and reloads files that change.

`Certificates` has one context for incoming and one for outgoing connections. New connections use
changed files within a second, and established connections are unaffected. If the changed files are
unusable, the old contexts stay in use and the reason is logged.
"""

import asyncio
import logging
import os
import ssl
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

from pyetcd.certificates.checks import CheckedContext, Checks, common_name_in, read_revoked
from pyetcd.certificates.clients import (
    EncryptedKey,
    accept_weak,
    refuse_passphrase,
    verify_as_go_does,
)
from pyetcd.certificates.expiry import Expiry, read_expiry
from pyetcd.certificates.files import FileState, TlsFiles, file_state
from pyetcd.certificates.pem import load_cert_chain, load_verify_locations, read_pem
from pyetcd.certificates.self_signed import create_if_needed

log = logging.getLogger(__name__)

RENEW_SECONDS: Final = 1.0
# Interval between warnings about certificates that expire soon.
REMIND_SECONDS: Final = 86400.0

# The DER-encoded OID of the subject alternative name extension
_ALTERNATIVE_NAMES: Final = bytes.fromhex("0603551d11")

# OpenSSL's reasons for refusing a weak certificate.
_WEAKNESSES: Final = {
    "EE_KEY_TOO_SMALL": "its key is too short",
    "CA_KEY_TOO_SMALL": "its CA's key is too short",
    "CA_MD_TOO_WEAK": "it is signed with an outdated hash, such as SHA-1",
}


class TlsError(Exception):
    """The certificates are unusable. The one-line message names the flag and the reason."""


def common_name(transport: asyncio.BaseTransport) -> str:
    """Return the user name in a client's certificate, or "" if `--client-cert-auth` is off."""
    # Only this module's contexts and the simulator's have a `names_users` attribute.
    if not getattr(transport.get_extra_info("sslcontext"), "names_users", False):
        return ""
    return common_name_in(transport.get_extra_info("peercert") or {})


class _NewestContext(ssl.SSLContext):
    """A server context that delegates each new connection to the most recently loaded context.

    OpenSSL resumes a TLS 1.2 session without verifying the client's certificate again, but only in
    the context that created the session. Each reload creates a new context, so a client cannot
    bypass the new files by resuming an old session.
    """

    newest: ssl.SSLContext
    names_users: bool

    def __new__(cls, files: TlsFiles) -> "_NewestContext":
        """Create a context without certificates; set `newest` before the first connection."""
        context = super().__new__(cls, ssl.PROTOCOL_TLS_SERVER)
        context.names_users = files.names_users
        return context

    def wrap_bio(self, *args: Any, **options: Any) -> ssl.SSLObject:
        """Create the TLS object for a new connection. Called by asyncio and uvloop."""
        return self.newest.wrap_bio(*args, **options)


class Certificates:
    """The TLS contexts of one port, which are reloaded when its files change.

    Invariants:
    1. `server` is None if no server certificate is configured.
    2. A context is replaced only if all files are valid and consistent with each other.
    """

    def __init__(self, files: TlsFiles) -> None:
        """Load the files. Raises TlsError if they are unusable, OSError if self-signing fails."""
        if files.self_signed is not None:
            create_if_needed(files.self_signed, Path(files.cert_file), Path(files.key_file))
        self._files = files
        self._timer: asyncio.TimerHandle | None = None
        # The last reload error, kept to avoid logging it repeatedly
        self._logged_error = ""
        # Contexts for outgoing connections, keyed by the ALPN protocol they offer, or "" for none
        self._clients: dict[str, ssl.SSLContext] = {}
        # The earliest expiry in each certificate file in use, keyed by path.
        self.expiries: dict[str, Expiry] = {}
        self._reminded_at = 0.0
        # The context for incoming connections, updated in place because listeners hold on to it.
        self.server = None if files.is_empty else _NewestContext(files)
        self._state = _state_of(files)
        # Skip loading if no files are configured: there is nothing to validate, and loading the
        # system's CAs would take a third of a member's startup time.
        if files.named():
            self._load()

    def client(self, protocol: str = "") -> ssl.SSLContext:
        """Return the context for a new outgoing connection, optionally offering an ALPN protocol.

        Raises TlsError if `protocol` is given and our certificate has a common name. This is
        because only proxies pass a protocol ("h2"), and members would authenticate all of a proxy's
        clients as the user with that name.
        """
        if protocol not in self._clients:
            context = _client_context(self._files)
            if protocol:
                _refuse_common_name(self._files)
                context.set_alpn_protocols([protocol])
            self._clients[protocol] = context
        return self._clients[protocol]

    def start(self) -> None:
        """Start polling the files for changes in the running event loop."""
        if self._files.named():
            loop = asyncio.get_running_loop()
            self._reminded_at = loop.time()
            self._schedule(loop)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def renew(self) -> None:
        state = _state_of(self._files)
        if state == self._state:
            return
        try:
            self._load()
        except TlsError as error:
            # Keep the old `_state` so that the next check retries: a rotation may be in progress.
            if str(error) != self._logged_error:
                self._logged_error = str(error)
                log.warning("cannot use the new certificates, keeping the old ones: %s", error)
            return
        self._state = state
        self._logged_error = ""
        users = "members" if self._files.prefix else "clients"
        log.info("loaded the new certificates for %s: %s", users, self._files)

    def _load(self) -> None:
        """Replace both contexts, or raise TlsError and replace neither."""
        client = _client_context(self._files)
        if self.server is not None:
            self.server.newest = _server_context(self._files)
        self._clients = {"": client}
        for flag, path in self._files.named():
            weakness = weakness_of(path)
            if weakness:
                log.warning("%s %s: the certificate is weak: %s; replace it", flag, path, weakness)
        if self.server is not None and not has_alternative_names(self._files.cert_file):
            log.warning(
                "--%scert-file %s: clients refuse this certificate, because it names no host;"
                " create one with subjectAltName=DNS:HOST or IP:ADDRESS",
                self._files.prefix,
                self._files.cert_file,
            )
        self._read_expiries()
        self._remind()

    def _read_expiries(self) -> None:
        self.expiries = {}
        for flag, path in self._files.with_certificates():
            try:
                self.expiries[path] = read_expiry(path)
            except (OSError, ValueError) as error:
                log.warning("%s %s: cannot read when it expires: %s", flag, path, error)

    def _remind(self) -> None:
        now = datetime.now(UTC)
        advice = "replace the file, no restart is needed"
        if self._files.self_signed is not None:
            advice = "a restart after that time creates a new one"
        for flag, path in self._files.with_certificates():
            expiry = self.expiries.get(path)
            warning = expiry.warning(now) if expiry is not None else ""
            if warning:
                log.warning("%s %s: %s; %s", flag, path, warning, advice)

    def _schedule(self, loop: asyncio.AbstractEventLoop) -> None:
        self._timer = loop.call_later(RENEW_SECONDS, self._on_timer, loop)

    def _on_timer(self, loop: asyncio.AbstractEventLoop) -> None:
        self._schedule(loop)
        self.renew()
        if loop.time() - self._reminded_at >= REMIND_SECONDS:
            self._reminded_at = loop.time()
            self._remind()


def weakness_of(path: str) -> str:
    """Return why OpenSSL's default settings would reject a certificate as too weak.

    Returns "" if the certificate is acceptable, or if the file has none (a key file, for example).
    """
    try:
        # Loading always fails for lack of a key, but OpenSSL reports a weak certificate first.
        load_cert_chain(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), path, path)
    except ssl.SSLError as error:
        return _WEAKNESSES.get(error.reason or "", "")
    except OSError:
        pass  # The caller reports unreadable files.
    return ""


def _refuse_common_name(files: TlsFiles) -> None:
    """Raise TlsError if the certificate for outgoing connections has a common name."""
    path = files.client_cert_file or files.cert_file
    if not path or files.self_signed is not None:
        return
    # Imported lazily, because it is slow to load and only proxies need it.
    from cryptography import x509

    certificate = x509.load_pem_x509_certificate(read_pem(path))
    names = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
    if any(name.value for name in names):
        raise TlsError(
            f"cert has non empty Common Name ({names[-1].value!s}): {path}; members would take all"
            " clients of this proxy for that user. Use a certificate without a common name"
        )


def has_alternative_names(path: str) -> bool:
    text = read_pem(path).decode("latin-1")
    begin, end = text.find(ssl.PEM_HEADER), text.find(ssl.PEM_FOOTER)
    encoded = ssl.PEM_cert_to_DER_cert(text[begin : end + len(ssl.PEM_FOOTER)])
    return _ALTERNATIVE_NAMES in encoded


def _state_of(files: TlsFiles) -> list[FileState]:
    return [file_state(path) for _, path in files.named()]


def _read_checks(files: TlsFiles) -> Checks:
    """Build the checks for remote certificates. Raises TlsError if the CRL is unusable."""
    revoked: frozenset[int] = frozenset()
    if files.crl_file:
        flag = f"--{files.prefix}{files.crl_flag}"
        try:
            revoked = read_revoked(_read(flag, files.crl_file))
        except ValueError:
            raise TlsError(
                f"{flag} {files.crl_file}: not a certificate revocation list (CRL) in PEM or DER"
                " format; create one with openssl ca -gencrl"
            ) from None
    return Checks(files.allowed_names, files.allowed_hosts, revoked)


def _server_context(files: TlsFiles) -> ssl.SSLContext:
    context = CheckedContext(ssl.PROTOCOL_TLS_SERVER, _read_checks(files), files.port)
    _load(context, files, ssl.Purpose.CLIENT_AUTH)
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


def _client_context(files: TlsFiles) -> ssl.SSLContext:
    # As in etcd, the checks on names and revocation also apply to outgoing connections.
    context = CheckedContext(ssl.PROTOCOL_TLS_CLIENT, _read_checks(files))
    _load(context, files, ssl.Purpose.SERVER_AUTH)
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


def _load(context: ssl.SSLContext, files: TlsFiles, purpose: ssl.Purpose) -> None:
    context.minimum_version = files.protocol.lowest
    context.maximum_version = files.protocol.highest
    if files.protocol.ciphers:
        context.set_ciphers(files.protocol.ciphers)
    if files.named():
        accept_weak(context)
    verify_as_go_does(context)
    authorities = [pair for pair in files.named() if pair[0].endswith("ca-file")]
    for flag, path in authorities:
        _read(flag, path)
        try:
            load_verify_locations(context, path)
        except OSError as error:
            raise TlsError(f"{flag} {path}: no certificates in it ({_reason(error)})") from None
    if not authorities:
        context.load_default_certs(purpose)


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
        raise TlsError(f"{cert_flag} {cert_file}: {_reason(error)}") from None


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
