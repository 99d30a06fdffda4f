"""Certificates for the connections between servers."""

import os
import ssl
from typing import Any, NamedTuple

from raft.errors import InvalidRequest


class TLS(NamedTuple):
    """A server's PEM files for mutual TLS: its certificate, its key and the CA certificate.

    The certificate must name the host in the server's URL, and be valid for both server and client
    authentication. Changed files are reloaded for new connections.
    """

    certificate: str | os.PathLike[str]
    # The private key, which must not have a passphrase.
    key: str | os.PathLike[str]
    # The certificate of the CA that signed all servers' certificates.
    authority: str | os.PathLike[str]


class Certificates:
    """The TLS contexts for incoming and outgoing connections."""

    def __init__(self, files: TLS) -> None:
        """Load the files. Raises InvalidRequest if one is missing or unusable."""
        self._files = files
        self._load()
        # Use absolute paths, because the working directory may change before a reload.
        self._files = TLS(*map(os.path.abspath, files))
        self.server = _Server(ssl.PROTOCOL_TLS_SERVER)
        self.server.newest = self

    def client(self) -> ssl.SSLContext:
        """Return the context for a new outgoing connection."""
        self._refresh()
        return self._client

    def accept(self) -> ssl.SSLContext:
        """Return the context for a new incoming connection."""
        self._refresh()
        return self._incoming

    def _refresh(self) -> None:
        """Reload the files if they have changed, keeping the old contexts if that fails."""
        try:
            if self._states() != self._read_at:
                self._load()
        except (OSError, InvalidRequest):
            pass  # The files may be in the middle of being replaced.

    def _load(self) -> None:
        read_at = self._states()
        client = _make_context(self._files, ssl.PROTOCOL_TLS_CLIENT)
        incoming = _make_context(self._files, ssl.PROTOCOL_TLS_SERVER)
        self._client, self._incoming, self._read_at = client, incoming, read_at

    def _states(self) -> list[int]:
        try:
            return [os.stat(path).st_mtime_ns for path in self._files]
        except OSError as error:
            raise InvalidRequest(f"tls: {error.filename}: {error.strerror}") from error


class _Server(ssl.SSLContext):
    """A server-side context that uses the latest certificates for each new connection."""

    newest: Certificates

    def wrap_bio(self, *args: Any, **options: Any) -> ssl.SSLObject:
        """Set up TLS for a new connection. asyncio and uvloop call this for every connection."""
        return self.newest.accept().wrap_bio(*args, **options)


def _make_context(files: TLS, protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_mode = ssl.CERT_REQUIRED
    # Disable session tickets, because a resumed session would not verify the peer's certificate.
    context.options |= ssl.OP_NO_TICKET
    if protocol == ssl.PROTOCOL_TLS_SERVER:
        context.num_tickets = 0
    try:
        context.load_verify_locations(files.authority)
    except OSError as error:
        raise InvalidRequest(f"tls: {files.authority} has no certificates: {error}") from error
    try:
        context.load_cert_chain(files.certificate, files.key, password=_refuse_passphrase)
    except (OSError, ValueError) as error:
        raise InvalidRequest(
            f"tls: {files.certificate} and {files.key} do not match or are invalid: {error}"
        ) from error
    return context


def _refuse_passphrase() -> str:
    raise ValueError("the key has a passphrase, which is not supported")
