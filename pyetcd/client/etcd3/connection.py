"""Creates a `Client` from python-etcd3's arguments, and translates its errors."""

import logging
import os
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Final, Self, TypeAlias, cast

from pyetcd.base.certificates.clients import RenewingContext
from pyetcd.base.system import real_time as time
from pyetcd.client import Client, ClientError, Unavailable, tls_context
from pyetcd.client.etcd3.exceptions import PreconditionFailedError, translate
from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.auth_service import AuthenticateRequest, AuthenticateResponse

log = logging.getLogger(__name__)

File: TypeAlias = str | os.PathLike[str] | None

# Without a `timeout`, how long one of several endpoints may take before the next is tried
_FAILOVER_SECONDS: Final = 5.0
# An event loop's timers may fire this much too early.
_TIMER_RESOLUTION_SECONDS: Final = 0.02
# The prefixes with which gRPC selects a resolver, as in "ipv4:10.0.0.1:2379,10.0.0.2"
_RESOLVER: Final = re.compile(r"^(dns:///|ipv[46]:/*)")


class Connection:
    """The constructor of `Etcd3Client`, and the means by which its methods send requests."""

    def __init__(
        self,
        host: str | Iterable[str] = "localhost",
        port: int | str = 2379,
        ca_cert: File = None,
        cert_key: File = None,
        cert_cert: File = None,
        timeout: float | None = None,
        user: str | None = None,
        password: str | None = None,
        grpc_options: Iterable[tuple[str, object]] | None = None,
        *,
        reconnect_seconds: float | None = None,
    ) -> None:
        """Create a client. It logs in at once if it has a `user`, and else connects on first use.

        `host` may name several members, as a list or a comma-separated string. Each is a URL, a
        `HOST:PORT`, or a host that listens on `port`. `ca_cert` enables TLS, and `cert_cert` and
        `cert_key` add a client certificate. `timeout` is in seconds, and applies to each member
        that a request tries. Of `grpc_options`, only `grpc.ssl_target_name_override` applies.

        With `reconnect_seconds`, a watch or a wait for a lock raises ConnectionFailedError if it
        cannot resume within that time after losing its connection. With None, it keeps trying.
        """
        if reconnect_seconds is not None and not reconnect_seconds > 0:
            raise ValueError(f"reconnect_seconds must be positive or None, not {reconnect_seconds}")
        if (user is None) != (password is None):
            raise ValueError("user and password must be specified together")
        if ca_cert and bool(cert_cert) != bool(cert_key):
            raise ValueError("cert_cert and cert_key must be specified together")
        hosts = _RESOLVER.sub("", host).split(",") if isinstance(host, str) else host
        scheme = "https" if ca_cert else "http"
        urls = [url_of(scheme, name.strip(), port) for name in hosts if name.strip()]
        self._default_seconds = _FAILOVER_SECONDS if len(urls) > 1 else 0
        self.reconnect_seconds = reconnect_seconds
        self._logged_failure = ""
        self.uses_secure_channel = any(url.startswith("https:") for url in urls)
        tls = None
        if ca_cert or self.uses_secure_channel:
            ca, cert, key = (os.fspath(file or "") for file in (ca_cert, cert_cert, cert_key))
            tls = tls_context(ca_file=ca, cert_file=cert, key_file=key)
            if name := dict(grpc_options or ()).get("grpc.ssl_target_name_override"):
                cast("RenewingContext", tls).server_name = str(name)
        self._client = Client(
            urls,
            username=user or "",
            password=password or "",
            tls=tls,
            timeout_seconds=timeout or self._default_seconds,
        )
        self.timeout = timeout
        self._prepare()
        if user:
            with suppress(PreconditionFailedError):  # Authentication is not enabled.
                login = AuthenticateRequest(name=user, password=password or "")
                self._call(login, AuthenticateResponse)

    def _prepare(self) -> None:
        """Create the state of a subclass, which then need not repeat the constructor."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close all connections. Leases and locks remain until they expire."""
        self._client.close()

    def _call[M: Message](
        self, request: Message, response: type[M], *, idempotent: bool = False
    ) -> M:
        with self._translating_errors():
            return self._client._call(
                lambda client: client._gateway.call(request, response, idempotent=idempotent)
            )

    @contextmanager
    def _translating_errors(self) -> Iterator[None]:
        started = time.monotonic()
        # As in python-etcd3, a program may assign `timeout` at any time.
        self._client._client._endpoints.set_timeout(self.timeout or self._default_seconds)
        try:
            yield
            self._logged_failure = ""
        except ClientError as error:
            # python-etcd3's message gives no reason, and programs may compare it.
            if isinstance(error, Unavailable) and str(error) != self._logged_failure:
                self._logged_failure = str(error)
                log.warning("%s", error)
            seconds = time.monotonic() - started + _TIMER_RESOLUTION_SECONDS
            has_timed_out = 0 < (self.timeout or 0) <= seconds
            raise translate(error, has_timed_out=has_timed_out) from error


def url_of(scheme: str, host: str, port: int | str) -> str:
    """Complete a host, unless it already has a scheme or a port."""
    if host.startswith("unix:"):
        return host
    if "://" in host:
        scheme, _, host = host.rstrip("/").partition("://")
    if host.count(":") > 1 and not host.startswith("["):
        host = f"[{host}]"
    has_port = ":" in host.rpartition("]")[2]
    return f"{scheme}://{host}" if has_port else f"{scheme}://{host}:{port}"
