"""The services of the v3 API: each method turns a request into a command or a read.

    kv.py watch.py lease.py lock.py election.py auth.py cluster.py maintenance.py health.py
                        one class per service, with a function for each method
    browse.py           the keys as the web page shows them
    history.py          who changed what, when, and the way back
    lock_listing.py     who owns and who waits for locks and elections
    slow_requests.py    the recent slow requests
    snapshot.py         the database that `maintenance.py` sends
    service.py          what the classes share: headers, writes, reads and errors of the cluster
    contention.py       waits for a lock or an election
    candidate_queue.py  the order of those who wait
    checks.py           the checks before each method
    leader_check.py     calls that end when the cluster has no leader

A write is checked, proposed, and answered when this member has applied it. A read waits until the
member has applied all acknowledged writes, unless the client allows stale data. Begin with `kv.py`.
"""

from collections.abc import Callable

from pyetcd.authentication.passwords import Passwords
from pyetcd.config import Config
from pyetcd.server.server import MemberServer
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.services.auth import AuthService
from pyetcd.v3.services.browse import BrowseService
from pyetcd.v3.services.checks import checked, checked_stream
from pyetcd.v3.services.cluster import ClusterService
from pyetcd.v3.services.election import ElectionService
from pyetcd.v3.services.guard import Guard
from pyetcd.v3.services.health import HealthService
from pyetcd.v3.services.history import HistoryService
from pyetcd.v3.services.kv import KVService
from pyetcd.v3.services.leader_check import LeaderCheck
from pyetcd.v3.services.lease import LeaseService
from pyetcd.v3.services.lock import LockService
from pyetcd.v3.services.lock_listing import CandidatesService
from pyetcd.v3.services.maintenance import MaintenanceService
from pyetcd.v3.services.quota import Quota
from pyetcd.v3.services.slow_requests import SlowRequestsService
from pyetcd.v3.services.tokens import JsonWebTokens, SimpleTokens, Tokens
from pyetcd.v3.services.watch import WatchService
from pyetcd.v3.transport.call import Methods, StreamMethod, UnaryMethod

__all__ = ["methods"]


def methods(
    server: MemberServer,
    state: V3State,
    quota: Quota,
    config: Config,
    passwords: Passwords,
    v2_access: Callable[[], str] = str,
) -> Methods:
    """Return all methods of the v3 API. See `V3Api` for `v2_access`."""
    leader_check = LeaderCheck(server)
    tokens = _tokens(server, state, config)
    guard = Guard(server, state, tokens, config.token_seconds)
    shared = (server, state.store, config, guard)
    kv = KVService(*shared, quota)
    watch = WatchService(*shared, leader_check)
    lease = LeaseService(*shared, quota, leader_check)
    lock = LockService(kv, lease)
    election = ElectionService(kv, lease)
    auth = AuthService(*shared, tokens, passwords, v2_access)
    cluster = ClusterService(*shared)
    maintenance = MaintenanceService(*shared)
    health = HealthService(server)
    browse = BrowseService(*shared)
    history = HistoryService(*shared, quota)
    slow_requests = SlowRequestsService(*shared)
    candidates = CandidatesService(*shared, lease)
    unary: dict[str, UnaryMethod] = {
        "KV.Range": kv.range,
        "KV.RangeStream": kv.range_stream,
        "KV.Put": kv.put,
        "KV.DeleteRange": kv.delete_range,
        "KV.Txn": kv.txn,
        "KV.Compact": kv.compact,
        "Lease.LeaseGrant": lease.grant,
        "Lease.LeaseRevoke": lease.revoke,
        "Lease.LeaseTimeToLive": lease.time_to_live,
        "Lease.LeaseLeases": lease.leases,
        "Lock.Lock": lock.lock,
        "Lock.Unlock": lock.unlock,
        "Election.Campaign": election.campaign,
        "Election.Proclaim": election.proclaim,
        "Election.Leader": election.leader,
        "Election.Observe": election.observe,
        "Election.Resign": election.resign,
        "Cluster.MemberList": cluster.member_list,
        "Cluster.MemberAdd": cluster.member_add,
        "Cluster.MemberPromote": cluster.member_promote,
        "Cluster.MemberUpdate": cluster.member_update,
        "Cluster.MemberRemove": cluster.member_remove,
        "Maintenance.Status": maintenance.status,
        "Maintenance.Alarm": maintenance.alarm,
        "Maintenance.Defragment": maintenance.defragment,
        "Maintenance.Downgrade": maintenance.downgrade,
        "Maintenance.Hash": maintenance.hash,
        "Maintenance.HashKV": maintenance.hash_kv,
        "Maintenance.MoveLeader": maintenance.move_leader,
        "Maintenance.Snapshot": maintenance.snapshot,
        "Auth.Authenticate": auth.authenticate,
        "Auth.AuthEnable": auth.change,
        "Auth.AuthDisable": auth.change,
        "Auth.AuthStatus": auth.status,
        "Auth.UserAdd": auth.user_add,
        "Auth.UserDelete": auth.change,
        "Auth.UserChangePassword": auth.user_change_password,
        "Auth.UserGrantRole": auth.change,
        "Auth.UserRevokeRole": auth.change,
        "Auth.UserGet": auth.user_get,
        "Auth.UserList": auth.user_list,
        "Auth.RoleAdd": auth.change,
        "Auth.RoleDelete": auth.change,
        "Auth.RoleGrantPermission": auth.change,
        "Auth.RoleRevokePermission": auth.change,
        "Auth.RoleGet": auth.role_get,
        "Auth.RoleList": auth.role_list,
        "Health.Check": health.check,
        "Health.Watch": health.watch,
        "Browse.Children": browse.children,
        "Browse.Outline": browse.outline,
        "Browse.Usage": browse.usage,
        "Browse.Search": browse.search,
        "Browse.History": browse.history,
        "History.Moment": history.moment,
        "History.Changes": history.changes,
        "History.Compare": history.compare,
        "History.Revert": history.revert,
        "SlowRequests.List": slow_requests.list,
        "Candidates.List": candidates.list,
    }
    streams: dict[str, StreamMethod] = {
        "Watch.Watch": watch.watch,
        "Lease.LeaseKeepAlive": lease.keep_alive,
    }
    return {
        **{
            name: checked(server, leader_check, guard, name, method)
            for name, method in unary.items()
        },
        **{name: checked_stream(server, method) for name, method in streams.items()},
    }


def _tokens(server: MemberServer, state: V3State, config: Config) -> Tokens:
    if config.jwt is not None:
        return JsonWebTokens(server, state.auth, config.jwt)
    return SimpleTokens(server, state.auth, config.token_seconds)
