"""The base class of all services, with helpers for headers, reads, writes and cluster errors."""

from collections.abc import Callable
from functools import partial
from typing import Any

from mypy_extensions import mypyc_attr

from pyetcd.config import Config
from pyetcd.protocol.messages import Message, Parts
from pyetcd.protocol.messages.rpc import RangeRequest, ResponseHeader
from pyetcd.protocol.messages.wire import varint
from pyetcd.protocol.v2_errors import EtcdError, NotSent
from pyetcd.protocol.v3_errors import (
    NOT_SENT,
    OLD_AUTH_REVISION,
    PROPOSAL_TIMED_OUT,
    RESOURCE_EXHAUSTED,
    UNAVAILABLE,
    V3Error,
    has_timed_out,
    unavailable,
)
from pyetcd.server.commands import Command
from pyetcd.server.memory.budget import OverBudget
from pyetcd.server.requests.proposals import DiskFull
from pyetcd.server.requests.waiters import PermissionsChanged, Result
from pyetcd.server.server import MemberServer
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.services.guard import Guard
from pyetcd.v3.services.leader_check import LeaderCheck
from pyetcd.v3.services.pagination import divided, whole_bytes
from pyetcd.v3.services.slow_readers import pin_response
from pyetcd.v3.services.tokens import Tokens
from pyetcd.v3.transport.call import Call


class _Header(ResponseHeader):
    """A response header with a faster encoder, since every response carries one."""

    __slots__ = ("ids",)

    # The pre-encoded cluster and member IDs
    ids: bytes

    def write(self, parts: list[bytes]) -> int:
        data = b"".join([self.ids, b"\x18", varint(self.revision), b"\x20", varint(self.raft_term)])
        parts.append(data)
        return len(data)


class Context:
    """The parts of a member that all of its services share."""

    def __init__(
        self, server: MemberServer, state: V3State, config: Config, tokens: Tokens
    ) -> None:
        self.server = server
        self.state = state
        self.config = config
        self.tokens = tokens
        self.guard = Guard(server, state, tokens, config.token_seconds)
        self.leader_check = LeaderCheck(server)


@mypyc_attr(allow_interpreted_subclasses=True)  # for the services that are not compiled
class Service:
    def __init__(self, context: Context) -> None:
        server = context.server
        self.server = server
        self.state = context.state
        self.store = context.state.store
        self.config = context.config
        self.guard = context.guard
        self.leader_check = context.leader_check
        self.scheduler = server.scheduler
        # The cluster and member IDs are the same in every header, so encode them only once.
        self._encoded_ids = ResponseHeader(server.cluster_id, server.member_id).encode()

    def header(self) -> ResponseHeader:
        """Return a header with the latest revision that this member has applied."""
        server = self.server
        header = _Header(server.cluster_id, server.member_id, self.store.revision, server.term)
        header.ids = self._encoded_ids
        return header

    def header_at(self, revision: int) -> ResponseHeader:
        """Return a header with the current term, for a response about an earlier revision."""
        header = self.header()
        header.revision = revision
        return header

    def answer(self, call: Call, response: Message, request: Message | None = None) -> None:
        """Complete a call with a response of any size, pinning the versions that it refers to."""
        response = divided(response, whole_bytes(call))
        if isinstance(response, Parts):
            revision = self.store.compact_revision
            if isinstance(request, RangeRequest):
                revision = request.revision if request.revision > 0 else self.store.revision
            pin_response(response, revision, call, self.store)
        call.answer(response)

    def crash_later(self, call: Call, error: Exception) -> None:
        """Fail a call whose watcher raised `error`, but not until the current write finishes."""
        self.scheduler.call_later(0.0, partial(call.crash, error))

    def write(
        self,
        request: Message,
        call: Call,
        command: Command,
        respond: Callable[[Any], Message],
        last_sweep: int = 0,
    ) -> None:
        """Propose a command, and send `respond(result)` once it is applied.

        When retrying, pass the original deadline as `last_sweep`.
        """
        done = _Write(self, request, call, command, respond)
        self.server.propose(command, done, last_sweep, call, self.guard.user_of(call))

    def refusal(self, result: Result) -> V3Error | None:
        """Convert a command's result to a V3Error, or return None if the command succeeded."""
        if isinstance(result, V3Error):
            return result
        if isinstance(result, PermissionsChanged):
            return V3Error(*OLD_AUTH_REVISION)
        if not isinstance(result, EtcdError):
            return None
        if isinstance(result, NotSent):
            return V3Error(*(PROPOSAL_TIMED_OUT if has_timed_out(result) else NOT_SENT))
        if isinstance(result, OverBudget | DiskFull):
            return V3Error(RESOURCE_EXHAUSTED, result.cause)
        # The command may still be applied, so return an error that clients do not retry.
        return V3Error(UNAVAILABLE, result.cause)

    def read[R: Message](self, request: R, call: Call, respond: Callable[[R], Message]) -> None:
        """Send `respond(request)` once this member has applied all acknowledged writes.

        `respond` may raise V3Error.
        """
        self.server.read_index(_Read(self, request, call, respond), call, request)


class _Read:
    """The callback that responds to a read once it is confirmed."""

    __slots__ = ("_auth_revision", "_call", "_request", "_respond", "_service")

    def __init__(
        self, service: Service, request: Message, call: Call, respond: Callable[[Any], Message]
    ) -> None:
        self._service = service
        self._request = request
        self._call = call
        self._respond = respond
        self._auth_revision = service.guard.auth.revision_in_force

    def __call__(self, refused: EtcdError | None) -> None:
        service, request, call = self._service, self._request, self._call
        if refused is not None:
            call.fail(unavailable(refused))
            return
        try:
            if service.guard.auth.revision_in_force != self._auth_revision:
                # Check again, because the permission may have been revoked during the wait.
                service.guard.check(request, call)
            response = self._respond(request)
        except V3Error as error:
            call.fail(error)
        else:
            service.answer(call, response, request)


class _Write:
    """The callback that receives the result of a proposed command."""

    __slots__ = ("_call", "_command", "_request", "_respond", "_service")

    def __init__(
        self,
        service: Service,
        request: Message,
        call: Call,
        command: Command,
        respond: Callable[[Any], Message],
    ) -> None:
        self._service = service
        self._request = request
        self._call = call
        self._command = command
        self._respond = respond

    def __call__(self, result: Result) -> None:
        """Respond to the client, or retry if permissions changed."""
        service, call = self._service, self._call
        error = None if isinstance(result, Message) else service.refusal(result)
        if error is None:
            service.answer(call, self._respond(result))
        elif isinstance(result, PermissionsChanged):
            # The command was not applied, so it is safe to propose it again.
            again = partial(
                service.write,
                command=self._command,
                respond=self._respond,
                last_sweep=result.last_sweep,
            )
            service.guard.admit_now(self._request, call, again, call.fail)
        else:
            call.fail(error)
