"""Serves `/v2/keys`, which reads, writes and watches keys.

For a write, `put` parses the parameters and builds a command, `_write` checks the permission and
proposes the command, and `_answer_write` receives the result once this member has applied the
command. Malformed requests are rejected before anything is proposed.

A read is served from this member's store. A read with quorum=true first waits for the leader to
confirm its leadership. This is the hot path, so we avoid creating a task or future per request.
"""

from functools import partial
from typing import Final, Protocol

from pyetcd.base.scheduler import Client, Scheduler
from pyetcd.base.step_size import StepSize
from pyetcd.http import JSON_HEAD, Handler, Request
from pyetcd.http import error as respond_with_error
from pyetcd.http.long_form import decode_first, is_long
from pyetcd.http.response import TOO_MANY_REQUESTS
from pyetcd.protocol.v2_errors import EtcdError, Unauthorized
from pyetcd.server.cluster_clock import TimedDone
from pyetcd.server.commands import Command
from pyetcd.server.memory.sizes import text_size
from pyetcd.server.requests.proposals import ReadDone
from pyetcd.server.requests.waiters import Done, PermissionsChanged, Result
from pyetcd.v2.api.authentication import Guard
from pyetcd.v2.api.long_answer import answer_in_pieces
from pyetcd.v2.api.metrics import KeyRequests
from pyetcd.v2.api.parameters import (
    NONE,
    Parameters,
    read_parameters,
    read_plain_value,
    to_text,
)
from pyetcd.v2.api.watch import Watches
from pyetcd.v2.commands import (
    CompareAndDelete,
    CompareAndSwap,
    Create,
    CreateInOrder,
    Delete,
    Set,
    Ttl,
    Update,
)
from pyetcd.v2.store import Event, Store

PREFIX: Final = "/v2/keys"
_PREFIX_BYTES: Final = len(PREFIX)
_SLASH: Final = 0x2F
# The body size above which a request is handed to the scheduler, because handling it takes several
# tenths of a millisecond
_LARGE_BYTES: Final[StepSize] = 64 << 10


class Server(Protocol):
    """The part of `MemberServer` that the handlers use, as a protocol so that tests can fake it."""

    @property
    def cluster_id(self) -> int: ...
    @property
    def raft_index(self) -> int: ...
    @property
    def term(self) -> int: ...
    @property
    def scheduler(self) -> Scheduler: ...
    def wall_clock(self) -> int: ...
    def latest_cluster_time(self) -> int: ...
    def timed(self, done: TimedDone, last_sweep: int = 0) -> Done: ...
    def propose(
        self, command: Command, done: Done, last_sweep: int = 0, client: Client | None = None
    ) -> None: ...
    def read_index(
        self, done: ReadDone, client: Client | None = None, request: object = None
    ) -> None: ...


class Keys:
    """The handlers of `/v2/keys`, one for each HTTP method."""

    def __init__(self, server: Server, store: Store, guard: Guard) -> None:
        self._server = server
        self._store = store
        self._guard = guard
        self._auth = guard.auth
        cluster = b"X-Etcd-Cluster-Id: %x\r\n" % server.cluster_id
        self._error_head = JSON_HEAD + cluster
        self.requests = KeyRequests()
        self._scheduler = server.scheduler
        self._watches = Watches(store, self._format_head, self._refuse, self._scheduler, guard)

    def get(self, request: Request) -> None:
        """Handle GET and HEAD: read a key or a directory, or start a watch."""
        wanted = NONE
        if request.query:
            try:
                wanted = read_parameters(request)
            except EtcdError as error:
                self._refuse(request, error)
                return
        self._get(request, key_path(request), wanted)

    def put(self, request: Request) -> None:
        """Handle PUT: set, create, update or compare-and-swap."""
        if is_long(request):
            self._scheduler.add(decode_first(request, self._put), request)
        elif len(request.body) > _LARGE_BYTES:
            self._schedule(self._put, request)
        else:
            self._put(request)

    def _put(self, request: Request) -> None:
        path = key_path(request)
        value = read_plain_value(request)
        if value is not None:
            command = Set(path, value, directory=False, ttl=None, refresh=False)
            self._write(request, command, NONE)
            return
        try:
            wanted = read_parameters(request)
        except EtcdError as error:
            self._refuse(request, error)
            return
        self._write(request, _put_command(path, wanted, self._ttl(wanted)), wanted)

    def post(self, request: Request) -> None:
        """Handle POST: create a key in a directory, and name the key after the new store index."""
        if is_long(request):
            self._scheduler.add(decode_first(request, self._post), request)
        elif len(request.body) > _LARGE_BYTES:
            self._schedule(self._post, request)
        else:
            self._post(request)

    def _post(self, request: Request) -> None:
        try:
            wanted = read_parameters(request)
        except EtcdError as error:
            self._refuse(request, error)
            return
        ttl = self._ttl(wanted)
        command = CreateInOrder(key_path(request), wanted.value, wanted.directory, ttl)
        self._write(request, command, wanted)

    def delete(self, request: Request) -> None:
        try:
            wanted = read_parameters(request)
        except EtcdError as error:
            self._refuse(request, error)
            return
        path = key_path(request)
        command: Command
        if wanted.prev_index or wanted.prev_value:
            command = CompareAndDelete(path, wanted.prev_value, wanted.prev_index)
        else:
            command = Delete(path, wanted.directory, wanted.recursive)
        self._write(request, command, wanted)

    def _schedule(self, handler: Handler, request: Request) -> None:
        """Call a handler now, or in a later time slice if the member is busy."""
        self._scheduler.call(handler, request, request)

    # --------------------------------------------------------------------------------- writing

    def _ttl(self, wanted: Parameters) -> Ttl | None:
        if wanted.ttl_seconds is None:
            return None
        return Ttl(wanted.ttl_seconds, self._server.wall_clock())

    def _write(
        self, request: Request, command: Command, wanted: Parameters, last_sweep: int = 0
    ) -> None:
        """Propose a command if permitted. On a retry, `last_sweep` is the original deadline."""
        if self._auth.enabled or request.is_audited:
            again = partial(self._write, command=command, wanted=wanted, last_sweep=last_sweep)
            if self._auth.enabled and not self._is_permitted(request, wanted, again):
                return
            if not request.record_change(command, again):
                return
        if not last_sweep:
            self.requests.writes[request.method] += 1
        done = partial(self._answer_write, request, command, wanted)
        if wanted.ttl_seconds is None:
            self._server.propose(command, done, last_sweep, request)
        else:
            self._server.propose(command, self._server.timed(done, last_sweep), last_sweep, request)

    def _answer_write(
        self,
        request: Request,
        command: Command,
        wanted: Parameters,
        result: Result,
        late_seconds: int = 0,
    ) -> None:
        if isinstance(result, Event):
            if late_seconds:
                result = result.seen_after(late_seconds)
            status = 201 if result.is_created else 200
            head = self._format_head(result.etcd_index)
            if wanted.no_value and request.method != b"DELETE":
                request.respond(status, head, f'{{"action":"{result.action}"}}\n'.encode())
            else:
                self._send(request, status, head, result)
        elif isinstance(result, EtcdError):
            self._refuse(request, result)
        elif isinstance(result, PermissionsChanged):
            # The command was not applied, so it is safe to propose it again.
            self._write(request, command, wanted, result.last_sweep)
        else:
            raise AssertionError(f"{request.method!r} {request.target!r} led to {result!r}")

    # --------------------------------------------------------------------------------- reading

    def _get(self, request: Request, path: str, wanted: Parameters) -> None:
        if self._auth.enabled:
            again = partial(self._get, path=path, wanted=wanted)
            if not self._is_permitted(request, wanted, again):
                return
        if wanted.quorum and request.method == b"GET":
            # As in etcd, a quorum read ignores `wait`.
            self.requests.quorum_gets += 1
            revision = self._auth.revision_in_force
            done = partial(self._read_confirmed, request, path, wanted, revision)
            self._server.read_index(done, request)
        elif wanted.wait:
            self.requests.watches += 1
            self._watches.begin(request, path, wanted)
        else:
            self.requests.gets += 1
            if self._store.is_long(path):
                revision = self._auth.revision_in_force
                read = partial(
                    self._read_confirmed,
                    path=path,
                    wanted=wanted,
                    auth_revision=revision,
                    error=None,
                )
                self._schedule(read, request)
            else:
                self._read(request, path, wanted)

    def _read_confirmed(
        self,
        request: Request,
        path: str,
        wanted: Parameters,
        auth_revision: int,
        error: EtcdError | None,
    ) -> None:
        if error is not None:
            self._refuse(request, error)
        elif auth_revision != self._auth.revision_in_force:
            self._read_if_permitted(request, path, wanted)
        else:
            self._read(request, path, wanted)

    def _read_if_permitted(self, request: Request, path: str, wanted: Parameters) -> None:
        """Read a key after rechecking permissions, which changed while the read was waiting."""
        again = partial(self._read_if_permitted, path=path, wanted=wanted)
        if not self._auth.enabled or self._is_permitted(request, wanted, again):
            self._read(request, path, wanted)

    def _read(self, request: Request, path: str, wanted: Parameters) -> None:
        now = self._server.latest_cluster_time()
        try:
            found = self._store.get(path, now, recursive=wanted.recursive, sort=wanted.sort)
        except EtcdError as error:
            self._refuse(request, error)
            return
        head = self._format_head(found.etcd_index)
        if isinstance(found, Event):
            self._send(request, 200, head, found)
        else:
            sources = [self._store.pin]
            answer_in_pieces(self._scheduler, request, 200, head, found.chunks(), sources)

    # ------------------------------------------------------------------------------ permission

    def _is_permitted(self, request: Request, wanted: Parameters, again: Handler) -> bool:
        return self._guard.admits(
            request,
            request.path[_PREFIX_BYTES:],
            recursive=wanted.recursive,
            again=again,
            refuse=self._refuse_access,
        )

    def _refuse_access(self, request: Request) -> None:
        self._refuse(request, Unauthorized("Insufficient credentials"))

    # ------------------------------------------------------------------------------- responses

    def _format_head(self, etcd_index: int) -> bytes:
        return b"%bX-Etcd-Index: %d\r\nX-Raft-Index: %d\r\nX-Raft-Term: %d\r\n" % (
            self._error_head,
            etcd_index,
            self._server.raft_index,
            self._server.term,
        )

    def _send(self, request: Request, status: int, head: bytes, answer: Event | EtcdError) -> None:
        if answer.is_small:
            request.respond(status, head, answer.body())
        elif isinstance(answer, Event):
            source = partial(self._store.pin, answer)
            answer_in_pieces(self._scheduler, request, status, head, answer.chunks(), [source])
        elif request.hold(text_size(answer.cause)):  # The error holds a copy of the value.
            answer_in_pieces(self._scheduler, request, status, head, answer.chunks())
        else:
            respond_with_error(request, 429, TOO_MANY_REQUESTS)

    def _refuse(self, request: Request, error: EtcdError) -> None:
        self.requests.refused[request.method.decode(), error.status] += 1
        head = b"%bX-Etcd-Index: %d\r\n" % (self._error_head, error.index)
        self._send(request, error.status, head, error)


def key_path(request: Request) -> str:
    """Return the key that a request refers to, without a trailing slash."""
    path = request.path[_PREFIX_BYTES:]
    if not path or path[-1] == _SLASH:
        path = path.rstrip(b"/") or b"/"
    return to_text(path)


def _put_command(path: str, wanted: Parameters, ttl: Ttl | None) -> Command:
    if wanted.prev_exist is False:
        # As in etcd, prevExist=false ignores prevValue and prevIndex.
        return Create(path, wanted.value, wanted.directory, ttl)
    if wanted.prev_index or wanted.prev_value:
        return CompareAndSwap(
            path, wanted.value, wanted.prev_value, wanted.prev_index, ttl, wanted.refresh
        )
    if wanted.prev_exist:
        return Update(path, wanted.value, ttl, wanted.refresh)
    return Set(path, wanted.value, wanted.directory, ttl, wanted.refresh)
