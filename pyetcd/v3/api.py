"""The v3 API of one member: its services, reachable over gRPC and through the JSON gateway."""

from collections.abc import Callable
from functools import partial
from typing import Final

from pyetcd.audit.applied import record_applied
from pyetcd.audit.log import AuditLog
from pyetcd.base.passwords import Passwords
from pyetcd.config import Config
from pyetcd.http import Request
from pyetcd.monitoring.activity import Activity
from pyetcd.server.server import MemberServer
from pyetcd.v3.audit_targets import APPLIED, targets_of
from pyetcd.v3.compaction import AutoCompaction
from pyetcd.v3.leader_clock import LeaderClock
from pyetcd.v3.load import Load
from pyetcd.v3.machine.requests import max_fields
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.metrics import v3_metrics
from pyetcd.v3.services import create_tokens, methods
from pyetcd.v3.services.auth import V2Root
from pyetcd.v3.services.quota import Quota
from pyetcd.v3.services.service import Context
from pyetcd.v3.transport.call import Methods
from pyetcd.v3.transport.gateway import Gateway
from pyetcd.v3.transport.grpc import GrpcServer

# The maximum size of a store that remains readable while the member restores a snapshot. It is
# limited because the old and new data must then be in memory at the same time.
MAX_DOUBLED_BYTES: Final = 32 << 20


def _token_of(request: Request) -> str:
    return (request.header(b"authorization") or b"").decode(errors="replace")


class V3Api:
    def __init__(
        self,
        server: MemberServer,
        state: V3State,
        config: Config,
        passwords: Passwords,
        v2_access: Callable[[], str],
        wrap_methods: Callable[[Methods], Methods],
        v2_root: V2Root,
        audit: AuditLog,
    ) -> None:
        """Set up the API. Raises OSError if the `--auth-token` key cannot be read.

        `v2_access` returns a warning to log if the v2 API is open to everyone, or "" otherwise.
        `wrap_methods` lets tests inject faults into calls.
        """
        self.quota = Quota(server, state, config)
        self._load = load = Load()
        self._server = server
        context = Context(server, state, config, create_tokens(server, state, config))
        self._guard = context.guard
        served = wrap_methods(methods(context, passwords, v2_access, v2_root, load, audit))
        record_applied(server, audit, "v3", APPLIED, targets_of)
        # As in etcd, add headroom so that a slightly oversized write fails with "request is too
        # large" rather than with a gRPC message size error.
        max_message_bytes = config.max_request_bytes + (512 << 10)
        fields = max_fields(config.max_txn_operations)
        grpc = GrpcServer(
            served, server.scheduler, max_message_bytes=max_message_bytes, max_fields=fields
        )
        # The entry point for HTTP/2 requests
        self.open_stream = grpc.open
        gateway = Gateway(
            served,
            server.scheduler,
            grpc.counts,
            max_message_bytes=max_message_bytes,
            max_fields=fields,
        )
        for counts in grpc.counts.values():
            counts.sampler = load.sampler
        self.max_body_bytes = gateway.max_body_bytes
        self.routes = gateway.routes
        self.ui_routes = gateway.ui_routes
        self._store = state.store
        self._range_counts = grpc.counts["KV.Range"]
        self.metrics = partial(v3_metrics, server, state, grpc.counts)
        self.compaction = AutoCompaction(server, state, config)
        self.clock = LeaderClock(server, state)

    def is_root(self, request: Request) -> bool:
        """Return whether a request outside this API has an administrator's token or certificate."""
        return self._guard.is_root(_token_of(request), request.common_name)

    def sender_of(self, request: Request) -> str:
        """Return the user whose token or certificate such a request has, or "" if there is none."""
        return self._guard.owner_of(_token_of(request), request.common_name)

    def activity(self) -> Activity:
        store = self._store
        return Activity(store.revision, self._range_counts.started, store.watcher_count)

    def free_memory(self) -> None:
        """Free the keys before a restore if the store is large or the member is not serving yet."""
        store = self._store
        if not self._server.ready.is_set() or store.size + store.history_size > MAX_DOUBLED_BYTES:
            store.drop_keys()

    def start(self) -> None:
        self.clock.start()
        self.compaction.start()
        self.quota.start()
        self._load.start(self._server.call_later)
