"""TLS contexts for clients, which follow the changes of their certificate files."""

import logging
import os
import ssl
from collections.abc import Callable
from functools import cache
from typing import Any, Final

from pyetcd.certificates.files import FileState, file_state
from pyetcd.certificates.pem import load_cert_chain, load_verify_locations

log = logging.getLogger(__name__)

# What programs can change in a context
_SETTINGS: Final = (
    *("options", "verify_flags", "verify_mode", "check_hostname", "hostname_checks_common_name"),
    *("minimum_version", "maximum_version", "keylog_filename"),
)


@cache
def system_context() -> ssl.SSLContext:
    """Return a context that trusts the authorities of the system. Loading them is slow."""
    return client_context()


def client_context(ca_file: str | None = None) -> ssl.SSLContext:
    """Return a context for a client that trusts an authority, or those of the system.

    Raises OSError if the file is unreadable or has no certificates.
    """
    context = RenewingContext()
    verify_as_go_does(context)
    if ca_file:
        context.load_verify_locations(os.path.abspath(ca_file))
    else:
        context.load_default_certs(ssl.Purpose.SERVER_AUTH)
    if path := os.environ.get("SSLKEYLOGFILE"):
        # As in `ssl.create_default_context`, to analyze recorded connections
        context.keylog_filename = path
    return context


def _recorded(method: Callable[..., None]) -> Any:
    """Return a method whose calls a `RenewingContext` can repeat."""

    def call(self: "RenewingContext", *args: Any, **options: Any) -> None:
        method(self, *args, **options)
        self.calls.append((method, args, options))
        self.state = None if self.renewed else self.read_state()

    return call


class RenewingContext(ssl.SSLContext):
    """A context for clients, whose new connections use changed certificate files.

    While the changed files do not fit together, the old ones stay in use.
    """

    load_cert_chain = _recorded(load_cert_chain)
    load_default_certs = _recorded(ssl.SSLContext.load_default_certs)
    load_verify_locations = _recorded(load_verify_locations)
    set_alpn_protocols = _recorded(ssl.SSLContext.set_alpn_protocols)
    set_ciphers = _recorded(ssl.SSLContext.set_ciphers)

    calls: list[tuple[Any, tuple[Any, ...], dict[str, Any]]]
    # That of the files in use; None if they must be read again
    state: "list[FileState] | None"
    # Replaces this context after the first change
    renewed: ssl.SSLContext | None
    _logged_error: str

    def __new__(cls) -> "RenewingContext":
        """Create a context without certificates."""
        context = super().__new__(cls, ssl.PROTOCOL_TLS_CLIENT)
        context.calls, context.state, context.renewed = [], [], None
        context._logged_error = ""
        return context

    def wrap_bio(self, *args: Any, **options: Any) -> ssl.SSLObject:
        """Start a connection of asyncio or uvloop."""
        return ssl.SSLContext.wrap_bio(self._newest(), *args, **options)

    def wrap_socket(self, *args: Any, **options: Any) -> ssl.SSLSocket:
        """Start a connection."""
        return ssl.SSLContext.wrap_socket(self._newest(), *args, **options)

    def read_state(self) -> "list[FileState]":
        """Return the state of all files that were loaded."""
        defaults = ssl.get_default_verify_paths()
        paths: list[Any] = [defaults.cafile, defaults.openssl_cafile]
        for method, args, options in self.calls:
            if method is not ssl.SSLContext.set_ciphers:
                paths += [*args, *options.values()]
        return [file_state(path) for path in paths if isinstance(path, str | os.PathLike)]

    def _newest(self) -> ssl.SSLContext:
        """Return a context with the present files, or with the last ones that were usable."""
        state = self.read_state()
        if state != self.state:
            try:
                renewed = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                for method, args, options in self.calls:
                    method(renewed, *args, **options)
            except (OSError, EncryptedKey) as error:
                # Perhaps only some of the files are new. The next connection tries again.
                if str(error) != self._logged_error:
                    log.warning("cannot use the new certificates, keeping the old ones: %s", error)
                self._logged_error = str(error)
            else:
                self.renewed, self.state, self._logged_error = renewed, state, ""
        if self.renewed is None:
            return self
        # The order matters: without verification, the name cannot be checked.
        self.renewed.check_hostname = False
        for name in _SETTINGS:
            setattr(self.renewed, name, getattr(self, name))
        return self.renewed


def verify_as_go_does(context: ssl.SSLContext) -> None:
    """Accept the certificates that Go accepts, and no others."""
    # Each certificate in the authority file is trusted, even without its own authority.
    context.verify_flags |= ssl.VerifyFlags.VERIFY_X509_PARTIAL_CHAIN
    # Since Python 3.13, the default refuses authorities that `openssl req -x509` makes.
    context.verify_flags &= ~ssl.VerifyFlags.VERIFY_X509_STRICT
    # The name of a server is only in its alternative names (RFC 9110, section 4.3.4). Otherwise, a
    # user whose common name is that of a server could pose as the server.
    context.hostname_checks_common_name = False


def context_for(url: str) -> ssl.SSLContext | bool:
    """Return aiohttp's argument `ssl` for a URL, without a client certificate."""
    return system_context() if url.startswith("https:") else True


class EncryptedKey(Exception):
    """The key has a passphrase."""


def refuse_passphrase() -> str:
    raise EncryptedKey
