"""Serves `/v2/members`, which lists, adds, updates and removes members.

`routes.py` allows only root to make changes. Malformed requests are rejected here. All other errors
arise when the change is applied, and are therefore the same on every member. The response is sent
once this member has applied the change.
"""

import logging
import re
from functools import partial
from typing import Final

from pyetcd.base.parsers.urls import UrlError, Urls, parse_urls
from pyetcd.http import JSON_HEAD, Request, error
from pyetcd.http.json_body import BadBody, answer_message, read_field, to_texts
from pyetcd.server.cluster.membership import (
    IdExists,
    IdNotFound,
    IdRemoved,
    LastMember,
    PeerUrlExists,
    RelayNeeded,
    TooManyRemoved,
)
from pyetcd.server.requests.waiters import Result
from pyetcd.server.server import MemberServer

log = logging.getLogger(__name__)

# The Go type of the request body, as it appears in etcd's error messages
_GO_TYPE: Final = r'struct { PeerURLs []string "json:\"peerURLs\"" }'
PREFIX: Final = b"/v2/members"

_HEX: Final = rb"0*([0-9A-Fa-f]{1,16})"


class Members:
    def __init__(self, server: MemberServer) -> None:
        self._server = server
        self._cluster_head = b"X-Etcd-Cluster-Id: %x\r\n" % server.cluster_id
        self._json_head = JSON_HEAD + self._cluster_head

    def get(self, request: Request) -> None:
        """Handle GET: return all members or the leader. As in etcd, there is no lookup by ID."""
        cluster = self._server.cluster
        match _rest_of(request):
            case b"":
                request.respond(200, self._json_head, cluster.members_json())
            case b"leader":
                # A joining member may know the leader's ID before it has the member list.
                leader = cluster.members.get(self._server.leader)
                if leader is None:
                    self._answer_message(request, 503, "During election")
                else:
                    request.respond(200, self._json_head, leader.client_json() + b"\n")
            case _:
                self._answer_message(request, 404, "Not found")

    def post(self, request: Request) -> None:
        """Handle POST: add a member."""
        peer_urls = self._read_peer_urls(request)
        if peer_urls is None:
            return

        def done(result: Result) -> None:
            if result is None:
                request.respond(201, self._json_head, member.client_json() + b"\n")
            elif isinstance(result, IdExists | PeerUrlExists | TooManyRemoved):
                self._answer_message(request, 409, str(result))
            else:
                self._fail(request, "adding member", result)

        member = self._server.member_changes.add(peer_urls, done, request)

    def put(self, request: Request) -> None:
        """Handle PUT: change the peer URLs of a member."""
        member = self._read_id(request)
        if member is None:
            return
        peer_urls = self._read_peer_urls(request)
        if peer_urls is not None:
            done = partial(self._updated, request, member)
            self._server.member_changes.update(member, peer_urls, done, request)

    def delete(self, request: Request) -> None:
        """Handle DELETE: remove a member permanently."""
        member = self._read_id(request)
        if member is not None:
            done = partial(self._removed, request, member)
            self._server.member_changes.remove(member, done, request)

    # ------------------------------------------------------------------------ results of changes

    def _updated(self, request: Request, member: int, result: Result) -> None:
        if result is None:
            request.respond(204, self._cluster_head)
        elif isinstance(result, PeerUrlExists):
            self._answer_message(request, 409, str(result))
        elif isinstance(result, IdNotFound):
            self._answer_message(request, 404, f"No such member: {member:x}")
        else:
            # This includes updating a removed member, for which etcd has no specific response.
            self._fail(request, f"updating member {member:x}", result)

    def _removed(self, request: Request, member: int, result: Result) -> None:
        if result is None:
            request.respond(204, self._cluster_head)
        elif isinstance(result, IdRemoved):
            self._answer_message(request, 410, f"Member permanently removed: {member:x}")
        elif isinstance(result, IdNotFound):
            self._answer_message(request, 404, f"No such member: {member:x}")
        elif isinstance(result, LastMember | RelayNeeded):
            self._answer_message(request, 409, str(result))
        else:
            self._fail(request, f"removing member {member:x}", result)

    def _fail(self, request: Request, what: str, result: Result) -> None:
        """Log an unexpected error, such as a timeout, and respond with a generic status 500."""
        log.error("error %s (%s)", what, result)
        self._answer_message(request, 500, "Internal Server Error")

    # -------------------------------------------------------------------------- reading requests

    def _read_id(self, request: Request) -> int | None:
        """Return the member ID in the path, or reject the request and return None."""
        text = _rest_of(request)
        if not text:
            error(request, 405, b"Method Not Allowed", self._cluster_head)
            return None
        match = re.fullmatch(_HEX, text)
        member = int(match[1], 16) if match is not None else 0
        if member == 0:
            # The ID is either malformed or 0, and 0 is never a valid member ID.
            shown = text.decode("utf-8", "surrogateescape") if match is None else "0"
            self._answer_message(request, 404, f"No such member: {shown}")
            return None
        return member

    def _read_peer_urls(self, request: Request) -> Urls | None:
        """Return the URLs in the body. If they are invalid, reject the request and return None."""
        content_type = request.header(b"content-type") or b""
        if content_type != b"application/json":
            shown = content_type.decode("utf-8", "surrogateescape")
            message = f"Bad Content-Type {shown}, accept application/json"
            self._answer_message(request, 415, message)
            return None
        try:
            return parse_urls(to_texts(read_field(request.body, "peerURLs", go_type=_GO_TYPE)))
        except (BadBody, UrlError) as refused:
            self._answer_message(request, 400, str(refused))
            return None

    def _answer_message(self, request: Request, status: int, message: str) -> None:
        answer_message(request, status, message, self._cluster_head)


def _rest_of(request: Request) -> bytes:
    return request.path.removeprefix(PREFIX).removeprefix(b"/")
