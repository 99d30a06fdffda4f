"""The interface between `Endpoints` and its connections.

`connections.py` implements `Transport` with asyncio, and `exchange.py` with blocking sockets. Both
send HTTP/1.1 through `pool.py`, and gRPC through the package `grpc`.
"""

from collections.abc import Callable, Mapping
from socket import gaierror
from typing import Final, NamedTuple, Protocol, TypeAlias
from urllib.parse import unquote, urlsplit

from pyetcd.client.errors import Attempt, NotEtcd, Symptom
from pyetcd.client.reasons import is_tls_error, lacks_trust, not_connected, symptom_of
from pyetcd.client.request import Answer, EndpointRequest, reason_in

# A callback that receives X-Etcd-Index as soon as the response headers arrive
OnHeader: TypeAlias = Callable[[int], None]

UNIX: Final = "unix://"
# A hung process still appears to accept connections, because the kernel completes the handshake. To
# detect a hung member while it is still safe to fail over, this header asks the member to confirm
# that it is ready before we send the body (RFC 9110, 10.1.1).
EXPECT: Final = {"Expect": "100-continue"}
CONTINUE_SECONDS: Final = 2.0
# gRPC has no such header. Instead, a member is probed unless it has responded within this time.
FRESH_SECONDS: Final = 0.1
# A header that makes a leaderless member reject a v3 request instead of waiting for an election.
NEEDS_LEADER: Final = {"Grpc-Metadata-hasleader": "true"}
# Tells a member that this client fails over after an error. Some firewalls also require the header.
USER_AGENT: Final = {"User-Agent": "pyetcd"}
# Shows whether an endpoint responds at all
VERSION_REQUEST: Final = EndpointRequest(
    "GET", "/version", timeout_seconds=CONTINUE_SECONDS, is_urgent=True
)
# How long a watch may be silent before its member is probed, and the timeout of the probe
CHECK_SECONDS: Final = 5.0
HUNG: Final = "%s stopped responding, so its watches reconnect: %s"
# A connection gets no new calls once its member has owed a response for this long. It is short, so
# that a lease's renewal can reach another member behind the same address within a second.
STALL_SECONDS: Final = 0.5
# HTTP requires a host name, even over a unix socket.
_URL_OF_SOCKETS: Final = "http://localhost"
_PORTS: Final = {"http": 80, "https": 443}


class NoAnswer(Exception):
    """An endpoint did not respond."""

    def __init__(self, attempt: Attempt) -> None:
        super().__init__(attempt)
        self.attempt = attempt


class NoSignOfLife(NoAnswer):
    """An endpoint did not confirm that it was ready, so it cannot have started the request."""


class Transport(Protocol):
    """Sends HTTP requests on behalf of `Endpoints`, and owns the connections."""

    async def exchange(
        self,
        endpoint: str,
        url: str,
        request: EndpointRequest,
        headers: Mapping[str, str],
        on_header: OnHeader | None,
    ) -> tuple[Answer, str]:
        """Send one request, and return the response and its Location header.

        If `socket_path(endpoint, url)` is not empty, the request goes to that unix socket. With
        `EXPECT` in the headers, the body is withheld until the endpoint sends 100 Continue, which
        must arrive within `CONTINUE_SECONDS`. A request with a `message` is sent as gRPC if
        possible, where a probe replaces 100 Continue. Raises NoAnswer if there is no response.
        """

    def set_timeout(self, seconds: float) -> None:
        """Limit each later wait for a server; 0 means no limit."""

    def speaks_grpc(self, endpoint: str) -> bool:
        """Return whether v3 requests go to this endpoint as gRPC, as they do until that fails."""

    async def close(self) -> None:
        """Close all connections."""


class Address(NamedTuple):
    """Where a request goes. Requests with equal addresses can share connections."""

    host: str
    port: int
    is_tls: bool
    # The path of a unix socket, or ""
    path: str
    is_http2: bool = False

    @property
    def ascii_host(self) -> bytes:
        """The host encoded for DNS. ASCII names skip the IDNA codec, which is slow to import."""
        return self.host.encode("ascii" if self.host.isascii() else "idna")

    @property
    def host_header(self) -> str:
        """The value of the Host header.

        An IPv6 zone is omitted because it is only meaningful on this machine. The default port is
        omitted because some proxies route requests by an exact match on this header.
        """
        name = f"[{self.host.partition('%')[0]}]" if ":" in self.host else self.ascii_host.decode()
        is_default = self.port == _PORTS["https" if self.is_tls else "http"]
        return name if is_default else f"{name}:{self.port}"

    @property
    def url(self) -> str:
        """The base URL (scheme, host and port) to show in error messages."""
        return f"{'https' if self.is_tls else 'http'}://{self.host_header}"

    @property
    def tls_name(self) -> str:
        """The name that the server's certificate must have."""
        return self.host.removesuffix(".").partition("%")[0]

    def failure(self, endpoint: str, error: OSError) -> NoAnswer:
        """Return the exception for a failed attempt to connect."""
        if isinstance(error, gaierror):
            reason = f"dial tcp: lookup {self.host}: {error.strerror}"
        else:
            reason = not_connected(error, self.path or (self.host, self.port), endpoint)
        symptom = symptom_of(error, is_connected=False)
        # As in etcdctl, TLS errors do not count as unreachable.
        return NoAnswer(
            Attempt(
                endpoint,
                reason,
                unsent=True,
                unreachable=not is_tls_error(error),
                symptom=symptom,
                is_untrusted=lacks_trust(error),
            )
        )


def split_url(endpoint: str, url: str) -> tuple[Address, str]:
    """Split a URL into its address and request target. Raises NoAnswer if the port is invalid."""
    parts = urlsplit(url)
    try:
        port = parts.port or _PORTS[parts.scheme]
    except ValueError as error:
        raise NoAnswer(Attempt(endpoint, f"parse {url}: {error}", True, False)) from error
    # In a URL, the "%" before an IPv6 zone is escaped as "%25".
    host = unquote(parts.hostname or "")
    address = Address(host, port, parts.scheme == "https", socket_path(endpoint, url))
    return address, f"{parts.path or '/'}{f'?{parts.query}' if parts.query else ''}"


def base_url(endpoint: str) -> str:
    """Return an endpoint's base URL, or a placeholder URL if the endpoint is a unix socket."""
    return _URL_OF_SOCKETS if endpoint.startswith(UNIX) else endpoint


def socket_path(endpoint: str, url: str) -> str:
    """Return the unix socket to connect to for `url`, or "" if the request goes over TCP."""
    is_behind = endpoint.startswith(UNIX) and url.startswith(f"{_URL_OF_SOCKETS}/")
    return endpoint.removeprefix(UNIX) if is_behind else ""


def cause_of(answer: Answer) -> str:
    """Return the message of an error response, or "" if it is not one of etcd's."""
    try:
        return reason_in(answer)
    except NotEtcd:
        return ""


def server_error(endpoint: str, answer: Answer, *, unsent: bool) -> Attempt:
    """Describe an error response. If the server gave no reason, use the etcd client's wording."""
    symptom = None
    if cause := cause_of(answer):
        reason = f"client: etcd member {endpoint} responded: {cause}"
        if "connection refused" in cause:  # Proxies have no code for this.
            symptom = Symptom.REFUSED
    elif answer.status in (500, 503) and not answer.body.lstrip().startswith(b"<"):
        reason = f"client: etcd member {endpoint} has no leader"
        symptom = Symptom.NO_QUORUM
    else:
        reason = f"client: etcd member {endpoint} returns server error [{answer.status}]"
    return Attempt(endpoint, reason, unsent, unreachable=False, symptom=symptom)
