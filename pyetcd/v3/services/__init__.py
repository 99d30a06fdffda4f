"""The services of the v3 API: each method turns a request into a command or a read.

    kv.py watch.py lease.py keep_alive.py lock.py election.py auth.py cluster.py maintenance.py
    health.py           one class per service, with a function for each method
    browse.py           the keys as the web UI shows them
    history.py          lists past changes and reverts them
    key_file.py         parses the files that the web UI imports
    lock_listing.py     the holders and waiters of locks and elections
    slow_requests.py    the recent slow requests
    watch_delivery.py   sends watch events; `watch_events.py` encodes them
    stale_tokens.py     decides when a watch with an invalid token leads to a new login
    renewal_delay.py    decides how long a lease renewal may wait for others
    top.py              the busiest clients and prefixes
    snapshot.py         streams etcd's database file
    service.py          the base class: headers, writes, reads and cluster errors
    waiting.py          helpers that let coroutine methods wait, recheck permissions and retry
    coroutines.py       runs coroutine methods
    guard.py            checks permissions; `tokens.py` and `signatures.py` identify the user
    audit.py            tells the audit log about calls
    quota.py            raises and clears the NOSPACE alarm
    pagination.py       splits large responses; `slow_readers.py` pins what they refer to
    contention.py       waits for a lock or an election
    candidate_queue.py  orders the waiters
    checks.py           the checks that run before each method
    leader_check.py     fails calls that require a leader while there is none

A write is checked and proposed, and completes once this member applies it. A read waits until the
member has applied all acknowledged writes, unless the client allows stale data. Begin with `kv.py`.

The hot path (`kv.py`, `watch.py`, `keep_alive.py`) uses callbacks, and so do streams once they are
open. The other methods are coroutines that return their response.
"""

from collections.abc import Callable
from inspect import iscoroutinefunction

from pyetcd.audit.log import AuditLog
from pyetcd.base.passwords import Passwords
from pyetcd.config import Config
from pyetcd.server.server import MemberServer
from pyetcd.v3.load import Load
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.methods import METHODS
from pyetcd.v3.services.audit import V3Audit
from pyetcd.v3.services.auth import AuthService, V2Root
from pyetcd.v3.services.browse import BrowseService
from pyetcd.v3.services.checks import checked, checked_stream
from pyetcd.v3.services.cluster import ClusterService
from pyetcd.v3.services.coroutines import as_callback
from pyetcd.v3.services.election import ElectionService
from pyetcd.v3.services.health import HealthService
from pyetcd.v3.services.history import HistoryService
from pyetcd.v3.services.keep_alive import KeepAliveService
from pyetcd.v3.services.key_file import KeyFileService
from pyetcd.v3.services.kv import KVService
from pyetcd.v3.services.lease import LeaseService
from pyetcd.v3.services.lock import LockService
from pyetcd.v3.services.lock_listing import CandidatesService
from pyetcd.v3.services.maintenance import MaintenanceService
from pyetcd.v3.services.service import Context
from pyetcd.v3.services.slow_requests import SlowRequestsService
from pyetcd.v3.services.snapshot import SnapshotService
from pyetcd.v3.services.tokens import JsonWebTokens, SimpleTokens, Tokens
from pyetcd.v3.services.top import TopService
from pyetcd.v3.services.watch import WatchService
from pyetcd.v3.transport.call import Methods

__all__ = ["create_tokens", "methods"]


def methods(
    context: Context,
    passwords: Passwords,
    v2_access: Callable[[], str],
    v2_root: V2Root | None,
    load: Load,
    audit: AuditLog,
) -> Methods:
    """Return all methods of the v3 API. See `V3Api` for `v2_access`."""
    server = context.server
    auditor = V3Audit(audit, context.guard)
    kv = KVService(context)
    keep_alive = KeepAliveService(context)
    lease = LeaseService(context, keep_alive)
    watch = WatchService(context)
    # Keyed by the names used in the method table
    services = {
        "kv": kv,
        "watch": watch,
        "keep_alive": keep_alive,
        "lease": lease,
        "lock": LockService(kv, lease),
        "election": ElectionService(kv, lease),
        "auth": AuthService(context, passwords, v2_access, v2_root),
        "cluster": ClusterService(context),
        "maintenance": MaintenanceService(context),
        "snapshot": SnapshotService(context),
        "health": HealthService(server, context.leader_check),
        "browse": BrowseService(context),
        "key_file": KeyFileService(context),
        "history": HistoryService(context),
        "slow_requests": SlowRequestsService(context),
        "top": TopService(context, load, watch, keep_alive),
        "candidates": CandidatesService(context, keep_alive),
    }
    served: Methods = {}
    for name, row in METHODS.items():
        service, _, attribute = row.function.partition(".")
        function = getattr(services[service], attribute)
        if row.method.client_streams:
            served[name] = checked_stream(server, row, function)
        else:
            if iscoroutinefunction(function):
                function = as_callback(function, kv.answer)
            served[name] = checked(context, row, auditor.audited(row, function))
    return served


def create_tokens(server: MemberServer, state: V3State, config: Config) -> Tokens:
    if config.jwt is not None:
        return JsonWebTokens(server, state.auth, config.jwt)
    return SimpleTokens(server, state.auth, config.token_seconds)
