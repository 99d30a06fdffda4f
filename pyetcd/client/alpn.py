"""Offers HTTP/2 in one TLS handshake, with a context that others may use for HTTP/1.1.

The protocols are a setting of the context, so they are set only for the moment in which a new
connection copies them.
"""

import socket
import ssl
import threading
from contextlib import ExitStack
from typing import Any, Final

from pyetcd.base.certificates.clients import RenewingContext
from pyetcd.client.expiry_warning import warn_of_expiry
from pyetcd.client.forks import PerProcess
from pyetcd.client.transport import Address

_lock: Final = PerProcess(threading.Lock)


def start_tls(context: ssl.SSLContext, plain: socket.socket, address: Address) -> ssl.SSLSocket:
    """Secure a blocking socket. Closes it and raises OSError if the handshake fails."""
    with plain:  # This closes nothing once TLS has taken over the socket.
        options = {"server_hostname": address.tls_name, "do_handshake_on_connect": False}
        secure: ssl.SSLSocket = _wrap(context, address, "wrap_socket", plain, **options)
    try:
        secure.do_handshake()
    except BaseException:
        secure.close()
        raise
    warn_of_expiry(context, secure)
    return secure


class Offering(ssl.SSLContext):
    """The context to give to asyncio. It only forwards to the real one."""

    _context: ssl.SSLContext
    _address: Address

    def __new__(cls, context: ssl.SSLContext, address: Address) -> Offering:
        offering = super().__new__(cls, ssl.PROTOCOL_TLS_CLIENT)
        offering._context, offering._address = context, address
        return offering

    def wrap_bio(self, *args: Any, **options: Any) -> ssl.SSLObject:
        secure: ssl.SSLObject = _wrap(self._context, self._address, "wrap_bio", *args, **options)
        return secure


def _wrap(
    context: ssl.SSLContext, address: Address, method: str, *args: Any, **options: Any
) -> Any:
    kind = type(context)
    if isinstance(context, RenewingContext):
        if context.server_name:
            options["server_hostname"] = context.server_name
        context, kind = context.newest(), ssl.SSLContext
    with _lock.get(), ExitStack() as afterwards:
        if address.is_http2:
            afterwards.callback(kind.set_alpn_protocols, context, [])
            kind.set_alpn_protocols(context, ["h2"])
        return getattr(kind, method)(context, *args, **options)
