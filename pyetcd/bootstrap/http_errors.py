"""Describes errors of aiohttp in the words of etcd's own client."""

import errno

import aiohttp
from aiohttp.client_exceptions import UnixClientConnectorError

from pyetcd.client.reasons import broken, closed, not_connected


def reason_of(error: Exception, endpoint: str) -> str:
    """Return in one line why an endpoint gave no answer."""
    match error:
        case aiohttp.ClientConnectorDNSError():
            return f"dial tcp: lookup {error.host}: {error.os_error.strerror or error.os_error}"
        case aiohttp.ClientConnectorCertificateError():
            return not_connected(error.certificate_error, (error.host, error.port or 0), endpoint)
        case UnixClientConnectorError():
            return not_connected(error.os_error, error.path, endpoint)
        case aiohttp.ClientConnectorError():
            return not_connected(error.os_error, (error.host, error.port or 0), endpoint)
        case (
            aiohttp.ServerDisconnectedError()
            | ConnectionResetError()
            | aiohttp.ClientOSError(errno=errno.ECONNRESET)
        ):
            return closed(endpoint)
        case _:
            return broken(error, endpoint)
