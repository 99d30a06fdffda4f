"""Which v3 requests may be sent again although the first attempt may have been executed."""

from typing import Any, Final

# These are class names, because pyetcdctl starts faster without importing all the classes.
_ALWAYS: Final = frozenset(
    f"{name}Request"
    for name in (
        *("Range", "Watch", "Leader", "LeaseTimeToLive", "LeaseLeases"),
        *("MemberList", "Status", "Hash", "HashKV", "Snapshot", "HealthCheck"),
        *("AuthStatus", "AuthUserGet", "AuthUserList", "AuthRoleGet", "AuthRoleList"),
        *("Moment", "Changes", "Compare", "SlowRequests", "Top"),
        *("Caller", "ParseFile", "Children", "Usage", "Search", "Candidates"),
        # These write, but a second token or renewal does no harm.
        *("Authenticate", "LeaseKeepAlive"),
    )
)


def is_idempotent(request: Any) -> bool:
    """Return whether a request may be repeated. A put may not, as it could undo a later write."""
    match type(request).__name__:
        case "TxnRequest":
            return all(
                is_idempotent(operation.request_range or operation.request_txn)
                for operation in (*request.success, *request.failure)
            )
        case "AlarmRequest" | "DowngradeRequest":
            return not request.action  # The default actions are GET and VALIDATE.
        case "RevertRequest":
            return bool(request.dry_run)
        case name:
            return name in _ALWAYS
