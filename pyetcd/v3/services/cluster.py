"""The service Cluster: lists, adds, promotes, changes and removes members."""

from collections.abc import Callable
from typing import Final

from pyetcd.parsers.urls import UrlError, Urls, parse_urls
from pyetcd.server import membership
from pyetcd.server.waiting import Result
from pyetcd.v3.errors import (
    FAILED_PRECONDITION,
    INVALID_ARGUMENT,
    NOT_FOUND,
    UNAVAILABLE,
    UNKNOWN,
    V3Error,
)
from pyetcd.v3.messages import Message
from pyetcd.v3.messages import cluster as api
from pyetcd.v3.messages.rpc import ResponseHeader
from pyetcd.v3.services.service import Service
from pyetcd.v3.transport.call import Call

_BAD_URLS: Final = (INVALID_ARGUMENT, "etcdserver: given member URLs are invalid")
_NOT_FOUND: Final = (NOT_FOUND, "etcdserver: member not found")
_NOT_ENOUGH_STARTED: Final = (UNKNOWN, membership.NotEnoughStartedMembers.message)
# The v3 API has other texts than the v2 API for some refusals.
_REFUSALS: Final[dict[type[membership.MembershipError], tuple[int, str]]] = {
    membership.IdExists: (FAILED_PRECONDITION, "etcdserver: member ID already exist"),
    membership.IdNotFound: _NOT_FOUND,
    membership.IdRemoved: _NOT_FOUND,
    membership.PeerUrlExists: (FAILED_PRECONDITION, "etcdserver: Peer URLs already exists"),
    membership.TooManyLearners: (FAILED_PRECONDITION, membership.TooManyLearners.message),
    membership.NotLearner: (FAILED_PRECONDITION, membership.NotLearner.message),
    membership.LearnerNotReady: (FAILED_PRECONDITION, membership.LearnerNotReady.message),
    membership.NotEnoughStartedMembers: _NOT_ENOUGH_STARTED,
    membership.LastMember: _NOT_ENOUGH_STARTED,
    membership.UnhealthyCluster: (UNAVAILABLE, membership.UnhealthyCluster.message),
}


class ClusterService(Service):
    """The methods of the service. `pyetcd.server` decides, for the v2 API as well."""

    def member_list(self, request: api.MemberListRequest, call: Call) -> None:
        """List the members."""
        if request.linearizable:
            self.read(request, call, self._member_list)
        else:
            call.answer(self._member_list(request))

    def _member_list(self, _: api.MemberListRequest) -> api.MemberListResponse:
        return api.MemberListResponse(self._header(), self._members())

    def member_add(self, request: api.MemberAddRequest, call: Call) -> None:
        """Add a member, which can be started afterwards."""

        def respond(header: ResponseHeader, members: list[api.Member]) -> api.MemberAddResponse:
            return api.MemberAddResponse(header, _message(added), members)

        peer_urls = _read_urls(request.peerURLs)
        done = self._answer(call, respond)
        added = self.server.add_member(peer_urls, done, call, is_learner=request.isLearner)

    def member_promote(self, request: api.MemberPromoteRequest, call: Call) -> None:
        """Give a learner a vote."""
        self.server.promote_member(request.ID, self._answer(call, api.MemberPromoteResponse), call)

    def member_update(self, request: api.MemberUpdateRequest, call: Call) -> None:
        """Change the peer URLs of a member."""
        peer_urls = _read_urls(request.peerURLs)
        done = self._answer(call, api.MemberUpdateResponse)
        self.server.update_member(request.ID, peer_urls, done, call)

    def member_remove(self, request: api.MemberRemoveRequest, call: Call) -> None:
        """Remove a member permanently."""
        self.server.remove_member(request.ID, self._answer(call, api.MemberRemoveResponse), call)

    def refusal(self, result: Result) -> V3Error | None:
        """Return the error for the result of a change; None if it succeeded."""
        if isinstance(result, membership.MembershipError):
            return V3Error(*_REFUSALS[type(result)])
        return super().refusal(result)

    def _answer(
        self, call: Call, respond: Callable[[ResponseHeader, list[api.Member]], Message]
    ) -> Callable[[Result], None]:
        """Return a function that answers a change with the members, or with its refusal."""

        def done(result: Result) -> None:
            error = self.refusal(result)
            if error is None:
                call.answer(respond(self._header(), self._members()))
            else:
                call.fail(error)

        return done

    def _members(self) -> list[api.Member]:
        return [_message(member) for member in self.server.cluster.in_order()]

    def _header(self) -> ResponseHeader:
        """Return a header without a revision, because changes of the members create none."""
        server = self.server
        return ResponseHeader(server.cluster_id, server.member_id, raft_term=server.term)


def _message(member: membership.Member) -> api.Member:
    return api.Member(
        member.id,
        member.name,
        list(member.peer_urls),
        list(member.client_urls),
        member.is_learner,
    )


def _read_urls(texts: list[str]) -> Urls:
    """Return valid peer URLs. Raises V3Error."""
    try:
        return parse_urls(texts, allow_unix=True)
    except UrlError:
        raise V3Error(*_BAD_URLS) from None
