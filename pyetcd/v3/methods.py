"""The table of all v3 methods, one row each.

Routes, permission checks, metrics and the paths that pyetcdctl calls are all derived from it.
`row.py` explains the columns, and ARCHITECTURE.md shows how to add a method. Rows refer to handlers
by name, so that pyetcdctl can import this module without loading them.

Everything that decides who may call a method is a column, and no column has a default, so that an
omission cannot grant access. A waiting method is resumed directly by a callback, because with
asyncio tasks, other commands could be applied between a permission check and the code that relies
on it. Writes are checked again when they are applied.
"""

from typing import Final

from pyetcd.audit.classes import Audit
from pyetcd.protocol.messages import browse, history, key_file, maintenance, rpc
from pyetcd.protocol.messages.candidates import CandidatesRequest, CandidatesResponse
from pyetcd.protocol.messages.slow_requests import SlowRequestsRequest, SlowRequestsResponse
from pyetcd.protocol.messages.top import TopRequest, TopResponse
from pyetcd.v3.machine.permissions import (
    any_certificate,
    any_user,
    is_own_role,
    is_own_user,
    may_change_lease,
    may_delete_range,
    may_list_alarms,
    may_list_leases,
    may_put,
    may_range,
    may_read_lease,
    may_revert,
    may_txn,
    root_only,
)
from pyetcd.v3.row import (
    Effect,
    Json,
    JsonOrGet,
    Lifetime,
    Proto,
    Row,
    Served,
    Touches,
    Unchecked,
    by_name,
    by_request,
)

PROTO: Final = Proto.PROTO
PUBLIC, DELEGATED = Unchecked.PUBLIC, Unchecked.DELEGATED
KEYS, ADMIN, NEITHER = Touches.KEYS, Touches.ADMIN, Touches.NEITHER
READS, WRITES = Effect.READS, Effect.WRITES
VOTERS, STARTING = Served.VOTERS, Served.STARTING
LEARNERS, LEARNERS_IF_STALE = Served.LEARNERS, Served.LEARNERS_IF_STALE
FINITE, ENDLESS = Lifetime.FINITE, Lifetime.ENDLESS


def _has_only_ranges(request: rpc.TxnRequest) -> bool:
    return all(
        operation.request_range is not None for operation in (*request.success, *request.failure)
    )


def _lists_alarms(request: maintenance.AlarmRequest) -> bool:
    return request.action == maintenance.AlarmAction.GET


def _only_validates(request: maintenance.DowngradeRequest) -> bool:
    return request.action == maintenance.DowngradeAction.VALIDATE


def _is_dry_run(request: history.RevertRequest) -> bool:
    return request.dry_run


# fmt: off
METHODS: Final = by_name(
    #   name, messages, function,
    #   permission        touches  effect            served             lifetime audit
    Row("KV.Range", PROTO, "kv.range",
        may_range,        KEYS,    READS,            LEARNERS_IF_STALE, FINITE,  Audit.KEYS),
    Row("KV.RangeStream", PROTO, "kv.range_stream",
        may_range,        KEYS,    READS,            LEARNERS_IF_STALE, FINITE,  Audit.KEYS),
    Row("KV.Put", PROTO, "kv.put",
        may_put,          KEYS,    WRITES,           VOTERS,            FINITE,  Audit.KEYS),
    Row("KV.DeleteRange", PROTO, "kv.delete_range",
        may_delete_range, KEYS,    WRITES,           VOTERS,            FINITE,  Audit.KEYS),
    Row("KV.Txn", PROTO, "kv.txn",
        may_txn,          KEYS,    _has_only_ranges, VOTERS,            FINITE,  Audit.KEYS),
    Row("KV.Compact", PROTO, "maintenance.compact",
        root_only,        KEYS,    WRITES,           VOTERS,            FINITE,  Audit.MAINTENANCE),

    Row("Watch.Watch", PROTO, "watch.watch",
        may_range,        KEYS,    READS,            VOTERS,            ENDLESS, Audit.KEYS),

    Row("Lease.LeaseGrant", PROTO, "lease.grant",
        any_user,         NEITHER, WRITES,           VOTERS,            FINITE,  Audit.DENIALS),
    Row("Lease.LeaseRevoke", PROTO, "lease.revoke",
        may_change_lease, KEYS,    WRITES,           VOTERS,            FINITE,  Audit.KEYS),
    Row("Lease.LeaseKeepAlive", PROTO, "keep_alive.keep_alive",
        may_change_lease, NEITHER, WRITES,           VOTERS,            FINITE,  Audit.DENIALS),
    Row("Lease.LeaseTimeToLive", PROTO, "lease.time_to_live",
        may_read_lease,   KEYS,    READS,            VOTERS,            FINITE,  Audit.KEYS),
    Row("Lease.LeaseLeases", PROTO, "lease.leases",
        may_list_leases,  NEITHER, READS,            VOTERS,            FINITE,  Audit.DENIALS),

    Row("Lock.Lock", PROTO, "lock.lock",
        DELEGATED,        KEYS,    WRITES,           VOTERS,            ENDLESS, Audit.KEYS),
    Row("Lock.Unlock", PROTO, "lock.unlock",
        DELEGATED,        KEYS,    WRITES,           VOTERS,            FINITE,  Audit.KEYS),

    Row("Election.Campaign", PROTO, "election.campaign",
        DELEGATED,        KEYS,    WRITES,           VOTERS,            ENDLESS, Audit.KEYS),
    Row("Election.Proclaim", PROTO, "election.proclaim",
        DELEGATED,        KEYS,    WRITES,           VOTERS,            FINITE,  Audit.KEYS),
    Row("Election.Leader", PROTO, "election.leader",
        DELEGATED,        KEYS,    READS,            VOTERS,            FINITE,  Audit.KEYS),
    Row("Election.Observe", PROTO, "election.observe",
        DELEGATED,        KEYS,    READS,            VOTERS,            ENDLESS, Audit.KEYS),
    Row("Election.Resign", PROTO, "election.resign",
        DELEGATED,        KEYS,    WRITES,           VOTERS,            FINITE,  Audit.KEYS),

    Row("Cluster.MemberList", PROTO, "cluster.member_list",
        any_certificate,  NEITHER, READS,            VOTERS,            FINITE,  Audit.DENIALS),
    Row("Cluster.MemberAdd", PROTO, "cluster.member_add",
        root_only,        ADMIN,   WRITES,           VOTERS,            FINITE,  Audit.ADMIN),
    Row("Cluster.MemberPromote", PROTO, "cluster.member_promote",
        root_only,        ADMIN,   WRITES,           VOTERS,            FINITE,  Audit.ADMIN),
    Row("Cluster.MemberUpdate", PROTO, "cluster.member_update",
        root_only,        ADMIN,   WRITES,           VOTERS,            FINITE,  Audit.ADMIN),
    Row("Cluster.MemberRemove", PROTO, "cluster.member_remove",
        root_only,        ADMIN,   WRITES,           VOTERS,            FINITE,  Audit.ADMIN),

    Row("Maintenance.Status", PROTO, "maintenance.status",
        any_certificate,  NEITHER, READS,            LEARNERS,          FINITE,  Audit.DENIALS),
    Row("Maintenance.Alarm", PROTO, "maintenance.alarm",
        may_list_alarms,  ADMIN,   _lists_alarms,    VOTERS,            FINITE,  Audit.MAINTENANCE),
    Row("Maintenance.Defragment", PROTO, "maintenance.defragment",
        root_only,        ADMIN,   WRITES,           VOTERS,            FINITE,  Audit.MAINTENANCE),
    Row("Maintenance.Downgrade", PROTO, "maintenance.downgrade",
        root_only,        ADMIN,   _only_validates,  VOTERS,            FINITE,  Audit.ADMIN),
    Row("Maintenance.Hash", PROTO, "maintenance.hash",
        root_only,        KEYS,    READS,            VOTERS,            FINITE,  Audit.DENIALS),
    Row("Maintenance.HashKV", PROTO, "maintenance.hash_kv",
        root_only,        KEYS,    READS,            VOTERS,            FINITE,  Audit.DENIALS),
    Row("Maintenance.MoveLeader", PROTO, "maintenance.move_leader",
        root_only,        ADMIN,   WRITES,           VOTERS,            FINITE,  Audit.ADMIN),
    Row("Maintenance.Snapshot", PROTO, "snapshot.snapshot",
        root_only,        KEYS,    READS,            LEARNERS,          FINITE,  Audit.ADMIN),

    Row("Auth.Authenticate", PROTO, "auth.authenticate",
        PUBLIC,           NEITHER, WRITES,           VOTERS,            FINITE,  Audit.LOGINS),
    Row("Auth.AuthStatus", PROTO, "auth.status",
        PUBLIC,           NEITHER, READS,            VOTERS,            FINITE,  Audit.DENIALS),
    Row("Auth.AuthEnable", PROTO, "auth.change",
        root_only,        ADMIN,   WRITES,           VOTERS,            FINITE,  Audit.ADMIN),
    Row("Auth.AuthDisable", PROTO, "auth.change",
        root_only,        ADMIN,   WRITES,           VOTERS,            FINITE,  Audit.ADMIN),
    Row("Auth.UserAdd", PROTO, "auth.user_add",
        root_only,        ADMIN,   WRITES,           VOTERS,            FINITE,  Audit.ADMIN),
    Row("Auth.UserDelete", PROTO, "auth.change",
        root_only,        ADMIN,   WRITES,           VOTERS,            FINITE,  Audit.ADMIN),
    Row("Auth.UserChangePassword", PROTO, "auth.user_change_password",
        root_only,        ADMIN,   WRITES,           VOTERS,            FINITE,  Audit.ADMIN),
    Row("Auth.UserGrantRole", PROTO, "auth.change",
        root_only,        ADMIN,   WRITES,           VOTERS,            FINITE,  Audit.ADMIN),
    Row("Auth.UserRevokeRole", PROTO, "auth.change",
        root_only,        ADMIN,   WRITES,           VOTERS,            FINITE,  Audit.ADMIN),
    Row("Auth.UserGet", PROTO, "auth.user_get",
        is_own_user,      ADMIN,   READS,            VOTERS,            FINITE,  Audit.DENIALS),
    Row("Auth.UserList", PROTO, "auth.user_list",
        root_only,        ADMIN,   READS,            VOTERS,            FINITE,  Audit.DENIALS),
    Row("Auth.RoleAdd", PROTO, "auth.change",
        root_only,        ADMIN,   WRITES,           VOTERS,            FINITE,  Audit.ADMIN),
    Row("Auth.RoleDelete", PROTO, "auth.change",
        root_only,        ADMIN,   WRITES,           VOTERS,            FINITE,  Audit.ADMIN),
    Row("Auth.RoleGrantPermission", PROTO, "auth.role_grant_permission",
        root_only,        ADMIN,   WRITES,           VOTERS,            FINITE,  Audit.ADMIN),
    Row("Auth.RoleRevokePermission", PROTO, "auth.change",
        root_only,        ADMIN,   WRITES,           VOTERS,            FINITE,  Audit.ADMIN),
    Row("Auth.RoleGet", PROTO, "auth.role_get",
        is_own_role,      ADMIN,   READS,            VOTERS,            FINITE,  Audit.DENIALS),
    Row("Auth.RoleList", PROTO, "auth.role_list",
        root_only,        ADMIN,   READS,            VOTERS,            FINITE,  Audit.DENIALS),

    Row("Health.Check", PROTO, "health.check",
        PUBLIC,           NEITHER, READS,            STARTING,          FINITE,  Audit.DENIALS),
    Row("Health.Watch", PROTO, "health.watch",
        PUBLIC,           NEITHER, READS,            STARTING,          ENDLESS, Audit.DENIALS),

    Row("History.Moment",
        Json(history.MomentRequest, history.MomentResponse, "/v3/history/moment"),
        "history.moment",
        any_user,         NEITHER, READS,            LEARNERS_IF_STALE, FINITE,  Audit.DENIALS),
    Row("History.Changes",
        Json(history.ChangesRequest, history.ChangesResponse, "/v3/history/changes"),
        "history.changes",
        may_range,        KEYS,    READS,            LEARNERS_IF_STALE, FINITE,  Audit.KEYS),
    Row("History.Compare",
        Json(history.CompareRequest, history.CompareResponse, "/v3/history/compare"),
        "history.compare",
        may_range,        KEYS,    READS,            LEARNERS_IF_STALE, FINITE,  Audit.KEYS),
    Row("History.Revert",
        Json(history.RevertRequest, history.RevertResponse, "/v3/history/revert"),
        "history.revert",
        may_revert,       KEYS,    _is_dry_run,      VOTERS,            FINITE,  Audit.MAINTENANCE),

    Row("SlowRequests.List",
        JsonOrGet(SlowRequestsRequest, SlowRequestsResponse, "/v3/maintenance/slow"),
        "slow_requests.list",
        root_only,        KEYS,    READS,            LEARNERS,          FINITE,  Audit.DENIALS),
    Row("Load.Top",
        Json(TopRequest, TopResponse, "/v3/maintenance/top"),
        "top.top",
        root_only,        KEYS,    READS,            LEARNERS,          FINITE,  Audit.DENIALS),

    Row("Browse.Caller",
        Json(browse.CallerRequest, browse.CallerResponse, "/ui/caller"),
        "browse.caller",
        any_user,         ADMIN,   READS,            LEARNERS,          FINITE,  Audit.DENIALS),
    Row("Browse.History",
        Json(rpc.RangeRequest, rpc.RangeResponse, "/ui/keys/history"),
        "browse.history",
        may_range,        KEYS,    READS,            LEARNERS_IF_STALE, FINITE,  Audit.KEYS),
    Row("KeyFile.Parse",
        Json(key_file.ParseFileRequest, key_file.ParseFileResponse, "/ui/keys/parse"),
        "key_file.parse",
        any_user,         KEYS,    READS,            LEARNERS,          FINITE,  Audit.DENIALS),
    # Any user may call these, because their responses contain only the keys that the user may read.
    Row("Browse.Children",
        Json(browse.ChildrenRequest, browse.ChildrenResponse, "/ui/keys/children"),
        "browse.children",
        any_user,         KEYS,    READS,            LEARNERS,          FINITE,  Audit.KEYS),
    Row("Browse.Outline",
        Json(browse.ChildrenRequest, browse.OutlineResponse, "/ui/keys/outline"),
        "browse.outline",
        any_user,         KEYS,    READS,            LEARNERS,          FINITE,  Audit.KEYS),
    Row("Browse.Usage",
        Json(browse.UsageRequest, browse.UsageResponse, "/ui/keys/usage"),
        "browse.usage",
        any_user,         KEYS,    READS,            LEARNERS,          FINITE,  Audit.KEYS),
    Row("Browse.Search",
        Json(browse.SearchRequest, browse.SearchResponse, "/ui/keys/search"),
        "browse.search",
        any_user,         KEYS,    READS,            LEARNERS,          FINITE,  Audit.KEYS),
    Row("Candidates.List",
        Json(CandidatesRequest, CandidatesResponse, "/ui/locks"),
        "candidates.list",
        any_user,         KEYS,    READS,            LEARNERS,          FINITE,  Audit.KEYS),
)
# fmt: on

# Rows by request class. `WatchCreateRequest` is added so that each watch in a stream is checked.
BY_REQUEST: Final = by_request(METHODS.values()) | {rpc.WatchCreateRequest: METHODS["Watch.Watch"]}
