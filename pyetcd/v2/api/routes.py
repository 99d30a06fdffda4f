"""The v2 API's routing table, which follows etcd 2.3.8."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, NamedTuple, TypeAlias

from pyetcd.audit.applied import record_applied
from pyetcd.audit.classes import Audit
from pyetcd.audit.http import HttpAudit
from pyetcd.audit.log import AuditLog
from pyetcd.base.passwords import Passwords
from pyetcd.http import JSON_HEAD, Handler, Request, Route
from pyetcd.monitoring.activity import Activity
from pyetcd.monitoring.metric import Metric
from pyetcd.protocol.open_access import GUESTS_ARE_ADMITTED, V2_IS_OPEN
from pyetcd.protocol.v2_errors import EtcdError, RaftInternal
from pyetcd.server.server import MemberServer
from pyetcd.v2.api.audit import APPLIED, V2Describer, command_targets
from pyetcd.v2.api.authentication import Guard
from pyetcd.v2.api.backup import Backups
from pyetcd.v2.api.catching_up import caught_up
from pyetcd.v2.api.keys import Keys
from pyetcd.v2.api.log_level import set_log_level
from pyetcd.v2.api.members import Members
from pyetcd.v2.api.metrics import v2_metrics
from pyetcd.v2.api.sessions import Rights, Users
from pyetcd.v2.api.statistics import Statistics
from pyetcd.v2.api.users import ROLES, USERS, Accounts
from pyetcd.v2.state import V2State
from pyetcd.v2.trimming import EventTrimming

_KEYS_ALLOW: Final = b"HEAD,GET,PUT,POST,DELETE"
_MEMBERS_ALLOW: Final = b"GET,POST,DELETE,PUT"

ADMIN, KEYS, DENIALS = Audit.ADMIN, Audit.KEYS, Audit.DENIALS
_Handlers: TypeAlias = dict[bytes | None, tuple[Handler, Audit]]


class _Row(NamedTuple):
    """A `Route` in which each handler has an audit class."""

    pattern: bytes
    handlers: _Handlers
    allow: bytes = b""


class V2Api:
    def __init__(
        self,
        server: MemberServer,
        state: V2State,
        passwords: Passwords,
        administrators: Users[Rights],
        is_v3_root: Callable[[Request], bool] = lambda _: False,
        v3_sender_of: Callable[[Request], str] = lambda _: "",
        audit: AuditLog | None = None,
        knows_users: Callable[[], bool] = bool,
    ) -> None:
        """Create the routes. Requires a running event loop. See `Guard` for `administrators`.

        `is_v3_root` recognizes their tokens and certificates, which may also set the log level.
        `v3_sender_of` names their owner for the audit log. `knows_users` returns whether a member
        that is not ready can already decide who may set the log level.
        """
        audit = audit or AuditLog()
        guard = Guard(state.auth, passwords, administrators, audit)
        record_applied(server, audit, "v2", APPLIED, command_targets)
        describer = V2Describer(lambda request: guard.user_of(request) or v3_sender_of(request))
        audited = partial(_audited, HttpAudit(audit, describer))
        self._auth = state.auth
        self._store = state.store
        self._keys = Keys(server, state.store, guard)
        backups = Backups(server, state.store, guard)
        EventTrimming(server, state.store).start()
        accounts = Accounts(server, guard)

        def put_log_level(request: Request) -> None:
            is_root = is_v3_root(request) or guard.admits_root(request, put_log_level)
            if is_root and request.record_change(request, put_log_level):
                set_log_level(request)

        # The routes that `pyetcdctl` needs for `cluster-health` and `snapshot save`, the one that
        # changes the password which may guard them, and the log level
        snapshot = guard.root_only(backups.snapshot)
        administration = audited(
            *_members_routes(server, guard),
            _Row(b"/v2/admin/snapshot", {b"GET": (snapshot, ADMIN)}, b"GET"),
            _Row(USERS + b"/root", {None: (caught_up(server, accounts.users), ADMIN)}),
        )
        put_level = caught_up(server, put_log_level, is_local=True)
        log_level = audited(_Row(b"/config/local/log", {b"PUT": (put_level, ADMIN)}, b"PUT"))
        self.administration = [
            *_after_start(server, *administration),
            *_after_start(server, *log_level, unless=knows_users),
        ]
        statistics = Statistics(server, state.store)
        self.routes = [
            # The router tries prefixes in order, so put the frequently used key routes first.
            *_after_start(server, *audited(*_keys_routes(self._keys))),
            *self.administration,
            *_after_start(server, *audited(*_users_routes(server, accounts))),
            *audited(*_statistics_routes(statistics)),
        ]

    def open_access(self) -> str:
        """Return a warning if unauthenticated clients can access all keys, or "" otherwise."""
        if not self._auth.enabled:
            return V2_IS_OPEN
        return GUESTS_ARE_ADMITTED if self._auth.admits_guests else ""

    def activity(self) -> Activity:
        requests = self._keys.requests
        reads = requests.gets + requests.quorum_gets
        return Activity(self._store.index, reads, self._store.watcher_count)

    def metrics(self) -> Iterator[Metric]:
        return v2_metrics(self._store, self._keys.requests)


def _audited(audit: HttpAudit, *rows: _Row) -> list[Route]:
    return [
        Route(path, {verb: audit.observed(path, *row) for verb, row in handlers.items()}, allow)
        for path, handlers, allow in rows
    ]


def _after_start(
    server: MemberServer, *routes: Route, unless: Callable[[], bool] = bool
) -> list[Route]:
    """Wrap the handlers so that requests wait until the member has caught up after startup."""

    def wait(handler: Handler) -> Handler:
        def handle(request: Request) -> None:
            if server.is_ready or unless():
                handler(request)
            else:
                server.wait_ready(partial(_go_on, handler, request), request)

        return handle

    return [
        Route(pattern, {method: wait(handler) for method, handler in handlers.items()}, allow)
        for pattern, handlers, allow in routes
    ]


def _go_on(handler: Handler, request: Request, refused: EtcdError | None) -> None:
    """Resume a request once the member has caught up, or fail it if the wait was unsuccessful."""
    if refused is None and request.has_left:
        # Fail the request. If it started a watch now, the watch would never be told that the client
        # has disconnected.
        refused = RaftInternal("etcdserver: the client has left before the member was ready")
    if refused is not None:
        request.respond(refused.status, JSON_HEAD, refused.body())
        return
    try:
        handler(request)
    except Exception as bug:
        request.crash(bug)


def _keys_routes(keys: Keys) -> list[_Row]:
    handlers: _Handlers = {
        b"GET": (keys.get, KEYS),
        b"HEAD": (keys.get, KEYS),
        b"PUT": (keys.put, KEYS),
        b"POST": (keys.post, KEYS),
        b"DELETE": (keys.delete, KEYS),
    }
    return [_Row(path, handlers, _KEYS_ALLOW) for path in (b"/v2/keys/", b"/v2/keys")]


def _members_routes(server: MemberServer, guard: Guard) -> list[_Row]:
    members = Members(server)
    handlers: _Handlers = {
        b"GET": (members.get, DENIALS),
        b"POST": (caught_up(server, guard.root_only(members.post)), ADMIN),
        b"DELETE": (caught_up(server, guard.root_only(members.delete)), ADMIN),
        b"PUT": (caught_up(server, guard.root_only(members.put)), ADMIN),
    }
    return [_Row(path, handlers, _MEMBERS_ALLOW) for path in (b"/v2/members/", b"/v2/members")]


def _users_routes(server: MemberServer, accounts: Accounts) -> list[_Row]:
    users, roles = caught_up(server, accounts.users), caught_up(server, accounts.roles)
    switch = caught_up(server, accounts.enable)
    return [
        _Row(b"/v2/auth/enable", {b"GET": (accounts.enable, ADMIN), None: (switch, ADMIN)}),
        _Row(USERS, {None: (users, ADMIN)}),
        _Row(USERS + b"/", {None: (users, ADMIN)}),
        _Row(ROLES, {None: (roles, ADMIN)}),
        _Row(ROLES + b"/", {None: (roles, ADMIN)}),
    ]


def _statistics_routes(statistics: Statistics) -> list[_Row]:
    machines = statistics.machines, DENIALS
    return [
        _Row(b"/v2/machines", {b"GET": machines, b"HEAD": machines}, b"GET,HEAD"),
        _Row(b"/v2/stats/self", {b"GET": (statistics.of_member, DENIALS)}, b"GET"),
        _Row(b"/v2/stats/leader", {b"GET": (statistics.of_leader, DENIALS)}, b"GET"),
        _Row(b"/v2/stats/store", {b"GET": (statistics.of_store, DENIALS)}, b"GET"),
    ]
