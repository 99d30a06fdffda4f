"""Serves the ports of a member that has no data and is looking for its cluster.

Other members without data read this member's new ID from its peer port. Members with data dial that
port too, which tells this member that its cluster exists even if `--initial-cluster` is out of
date. Clients and the health report are told why this member waits, and liveness probes succeed.

A member that starts with `--force-new-cluster` announces its claim on the peer port too.
"""

import asyncio
import json
from collections.abc import Iterable
from functools import partial
from random import Random
from typing import Any, Final, NoReturn, Self, cast

from pyetcd.base.certificates.tls import Certificates
from pyetcd.base.parsers.urls import address, is_secure
from pyetcd.base.system import real_time as time
from pyetcd.base.tasks import Tasks
from pyetcd.config import Config
from pyetcd.http import JSON_HEAD, TEXT_PLAIN, Limits, Listener, Request, Route, Router, cors
from pyetcd.http.ports import Port, serve
from pyetcd.http.streams import Http2Stream, Streams
from pyetcd.http.tls_port import PeerNetwork
from pyetcd.member.bootstrap.without_data import NO_DATA, Dialer, Waiting
from pyetcd.monitoring.report import Report
from pyetcd.protocol.v3_errors import NOT_SENT
from pyetcd.server.cluster.peer_pages import ROOT_PASSWORD_HEADER
from raft.transport import Network
from raft.transport.handshake import UNAVAILABLE, Hello, Refusal, decode_hello
from raft.transport.listener import PeerListener
from raft.transport.settings import Local, Tuning

# The connection limit. It is low because clients open few connections to an unavailable member.
MAX_CONNECTIONS: Final = 256
# How many dialing members to remember. The limit is chosen to exceed any realistic cluster size.
MAX_DIALERS: Final = 32

# The gRPC status code that makes clients fail over to another member
_UNAVAILABLE: Final = 14
_NOT_SENT: Final = (
    (b":status", b"200"),
    (b"content-type", b"application/grpc"),
    (b"grpc-status", b"%d" % NOT_SENT[0]),
    (b"grpc-message", NOT_SENT[1].encode()),
)
_METRICS: Final = b"# TYPE etcd_server_has_leader gauge\netcd_server_has_leader 0\n"


class WaitingPorts:
    """An async context manager that reports the `Waiting` state on the member's ports."""

    def __init__(
        self,
        waiting: Waiting,
        config: Config,
        ports: Iterable[Port],
        clients: Certificates,
        peers: Certificates,
        network: Network | None = None,
    ) -> None:
        """Create the listeners. `ports` (client and metrics) must be bound, and are left open."""
        self._waiting = waiting
        self._urls = config.listen_peer_urls
        self._timeout_seconds = config.request_timeout_seconds
        self._ports = ports
        self._members_head = JSON_HEAD + (ROOT_PASSWORD_HEADER if config.root_password else b"")
        self._network = network or PeerNetwork(peers)
        self._certificates = clients, peers
        self._tasks = Tasks()
        routes = [
            Route(b"/livez", {b"GET": _answer_alive}, b"GET"),
            Route(b"/metrics", {b"GET": _answer_metrics}, b"GET"),
            *(Route(api, {None: self._hold_client}) for api in (b"/v2/", b"/v3/", b"/v3beta/")),
            Route(b"/", {None: self._answer_client}),
        ]
        limits = Limits(connections=MAX_CONNECTIONS)
        urls = (*config.advertise_client_urls, *config.initial_advertise_peer_urls)
        guarded = partial(cors.refuse_rebinding, hosts=config.host_whitelist, own_urls=lambda: urls)
        self._clients = Listener(
            guarded(Router(routes)), clock=time.time, limits=limits, open_stream=_refuse_grpc
        )
        members = Route(b"/members", {b"GET": self._answer_members}, b"GET")
        report = Route(b"/report", {b"GET": self._answer_report}, b"GET")
        self._pages = Listener(guarded(Router([members, report])), clock=time.time, limits=limits)
        self._peers = PeerListener(
            self._local(),
            check_hello=self._refuse,
            answer=lambda hello: "",
            accept=_accept_none,
            is_member=lambda member_id: False,
            tls=peers.server,
        )

    async def __aenter__(self) -> Self:
        """Open the ports. Raises OSError or ListenError."""
        try:
            await self._open()
        except BaseException:
            await self.__aexit__()
            raise
        return self

    async def _open(self) -> None:
        clients, peers = self._certificates
        clients.start()
        peers.start()
        await self._pages.start()
        addresses = [address(url) for url in self._urls]
        plain = [address(url) for url in self._urls if not is_secure(url)]
        connect = cast("Any", self._pages.connect)
        await self._peers.start(addresses, plain, connect)
        # Pass duplicates, so that the original sockets stay open when the listener stops.
        copies = [port._replace(socket=port.socket.dup()) for port in self._ports]
        await serve(self._clients, copies, clients)

    async def __aexit__(self, *_: object) -> None:
        for certificates in self._certificates:
            certificates.stop()
        await self._peers.stop()
        await self._tasks.close()
        for listener in (self._clients, self._pages):
            await listener.close(grace_seconds=0)

    def _local(self) -> Local:
        """Return the peer port's settings. Most are stubs, because every peer is refused."""
        return Local(
            member_id=self._waiting.member.id,
            cluster_id=self._waiting.flags_id,
            peer_urls=self._waiting.member.peer_urls,
            introduction="",
            command_version=0,
            on_command_version=lambda member_id: None,
            events=cast("Any", None),
            files=cast("Any", None),
            random=Random(),
            tuning=Tuning(),
            client_tls=None,
            network=self._network,
            spawn=self._tasks.spawn,
            streams=set(),
        )

    def _refuse(self, data: bytes) -> Hello:
        """Record the dialing member, and raise a Refusal that tells it to retry."""
        hello = decode_hello(data, self._waiting.member.id)
        dialers = self._waiting.dialers
        if len(dialers) < MAX_DIALERS:
            dialers.add(Dialer(hello.recipient, tuple(sorted(hello.peer_urls))))
        raise Refusal(NO_DATA, UNAVAILABLE)

    def _answer_members(self, request: Request) -> None:
        request.respond(503, self._members_head, self._waiting.page())

    def _answer_report(self, request: Request) -> None:
        report = Report(has_data=False, problem=self._waiting.reason)
        request.respond(503, JSON_HEAD, report.encode())

    def _hold_client(self, request: Request) -> None:
        if request.is_patient:
            loop = asyncio.get_running_loop()
            timer = loop.call_later(self._timeout_seconds, self._answer_client, request)
            request.on_disconnect = timer.cancel
        else:
            self._answer_client(request)

    def _answer_client(self, request: Request) -> None:
        reason, text = self._waiting.reason, self._waiting.explain()
        # The body serves as both a /health response and a v3 API error.
        answer = {"health": "false", "reason": reason, "code": _UNAVAILABLE, "message": text}
        request.respond(503, JSON_HEAD, json.dumps(answer).encode())


def _refuse_grpc(
    streams: Streams, stream_id: bytes, headers: dict[bytes, bytes]
) -> Http2Stream | None:
    """Reject a gRPC call with the one error after which etcd's Go client repeats even a write."""
    if not headers.get(b"content-type", b"").startswith(b"application/grpc"):
        return None
    stream = Http2Stream(streams, stream_id, headers)
    stream.finish(_NOT_SENT)
    return stream


def _answer_alive(request: Request) -> None:
    request.respond(200, TEXT_PLAIN, b"ok\n")


def _answer_metrics(request: Request) -> None:
    """Serve the one metric that most alerts rely on."""
    request.respond(200, TEXT_PLAIN, _METRICS)


def _accept_none(hello: Hello, host: str) -> NoReturn:
    raise AssertionError(f"accepted {hello} from {host} without data")
