"""Serves `/v2/stats` and `/v2/machines`."""

from collections.abc import Callable

from pyetcd.http import JSON_HEAD, TEXT_PLAIN, Request
from pyetcd.http.json_body import answer_message
from pyetcd.server.server import MemberServer
from pyetcd.v2.stats import leader_document, self_document
from pyetcd.v2.store import Store


class Statistics:
    def __init__(self, server: MemberServer, store: Store, loop_time: Callable[[], float]) -> None:
        self._server = server
        self._store = store
        self._loop_time = loop_time

    def machines(self, request: Request) -> None:
        """Handle `/v2/machines`, the etcd 0.4 endpoint that lists all client URLs."""
        urls = ", ".join(self._server.cluster.client_urls())
        request.respond(200, TEXT_PLAIN, urls.encode("utf-8", "replace"))

    def of_member(self, request: Request) -> None:
        """Handle `/v2/stats/self`."""
        request.respond(200, JSON_HEAD, self_document(self._server, self._loop_time()))

    def of_leader(self, request: Request) -> None:
        """Handle `/v2/stats/leader`. Followers reject it, because only the leader has the data."""
        server = self._server
        if not server.is_leader:
            answer_message(request, 403, "not current leader")
            return
        transport = server.transport
        followers = {
            follower: stats
            for follower in transport.peer_ids
            if (stats := transport.stats(follower)) is not None
        }
        document = leader_document(server.member_id, followers, server.traffic)
        request.respond(200, JSON_HEAD, document)

    def of_store(self, request: Request) -> None:
        request.respond(200, JSON_HEAD, self._store.stats_body())
