"""The errors of etcd's v3 API.

Each is a gRPC status code with the exact message of etcd 3.6, because clients compare messages.
"""

from typing import Final

from pyetcd.protocol.v2_errors import EtcdError

OK: Final = 0
CANCELED: Final = 1
UNKNOWN: Final = 2
INVALID_ARGUMENT: Final = 3
DEADLINE_EXCEEDED: Final = 4
NOT_FOUND: Final = 5
PERMISSION_DENIED: Final = 7
RESOURCE_EXHAUSTED: Final = 8
FAILED_PRECONDITION: Final = 9
OUT_OF_RANGE: Final = 11
UNIMPLEMENTED: Final = 12
INTERNAL: Final = 13
UNAVAILABLE: Final = 14
DATA_LOSS: Final = 15
UNAUTHENTICATED: Final = 16

# The HTTP status for each gRPC code
_STATUSES: Final = {
    INVALID_ARGUMENT: 400,
    DEADLINE_EXCEEDED: 504,
    NOT_FOUND: 404,
    PERMISSION_DENIED: 403,
    RESOURCE_EXHAUSTED: 429,
    FAILED_PRECONDITION: 400,
    OUT_OF_RANGE: 400,
    UNIMPLEMENTED: 501,
    UNAVAILABLE: 503,
    UNAUTHENTICATED: 401,
}

COMPACTED: Final = (OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted")
FUTURE_REVISION: Final = (
    OUT_OF_RANGE,
    "etcdserver: mvcc: required revision is a future revision",
)
CLOCKS_DISAGREE: Final = (
    FAILED_PRECONDITION,
    "etcdserver: the clocks of the members disagree about this time; use a revision from the"
    " history instead",
)
KEY_NOT_PROVIDED: Final = (INVALID_ARGUMENT, "etcdserver: key is not provided")
KEY_NOT_FOUND: Final = (INVALID_ARGUMENT, "etcdserver: key not found")
VALUE_PROVIDED: Final = (INVALID_ARGUMENT, "etcdserver: value is provided")
LEASE_PROVIDED: Final = (INVALID_ARGUMENT, "etcdserver: lease is provided")
TOO_MANY_OPERATIONS: Final = (
    INVALID_ARGUMENT,
    "etcdserver: too many operations in txn request",
)
TOO_MANY_REQUESTS: Final = (RESOURCE_EXHAUSTED, "etcdserver: too many requests")
# Specific to pyetcd, because etcd does not limit the total size of a transaction's ranges
TOO_LARGE_RANGES: Final = (
    INVALID_ARGUMENT,
    "etcdserver: the ranges in the txn request are too large together; read them outside of it",
)
DUPLICATE_KEY: Final = (INVALID_ARGUMENT, "etcdserver: duplicate key given in txn request")
INVALID_SORT_OPTION: Final = (INVALID_ARGUMENT, "etcdserver: invalid sort option")
LEASE_NOT_FOUND: Final = (NOT_FOUND, "etcdserver: requested lease not found")
LEASE_EXISTS: Final = (FAILED_PRECONDITION, "etcdserver: lease already exists")
LEASE_TTL_TOO_LARGE: Final = (OUT_OF_RANGE, "etcdserver: too large lease TTL")
REQUEST_TOO_LARGE: Final = (INVALID_ARGUMENT, "etcdserver: request is too large")
NO_SPACE: Final = (RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded")
CORRUPT: Final = (DATA_LOSS, "etcdserver: corrupt cluster")

AUTH_NOT_ENABLED: Final = (FAILED_PRECONDITION, "etcdserver: authentication is not enabled")
AUTH_FAILED: Final = (
    INVALID_ARGUMENT,
    "etcdserver: authentication failed, invalid user ID or password",
)
# Returned by a member that has no signing key. Clients must log in through another member.
ONLY_PUBLIC_KEY: Final = (UNKNOWN, "auth: token signing attempted with verify-only key")
INVALID_TOKEN: Final = (UNAUTHENTICATED, "etcdserver: invalid auth token")
OLD_AUTH_REVISION: Final = (INVALID_ARGUMENT, "etcdserver: revision of auth store is old")
PERMISSION_REFUSED: Final = (PERMISSION_DENIED, "etcdserver: permission denied")
# Also returned for requests without a token
USER_NAME_EMPTY: Final = (INVALID_ARGUMENT, "etcdserver: user name is empty")
USER_EXISTS: Final = (FAILED_PRECONDITION, "etcdserver: user name already exists")
USER_NOT_FOUND: Final = (FAILED_PRECONDITION, "etcdserver: user name not found")
ROLE_NAME_EMPTY: Final = (INVALID_ARGUMENT, "etcdserver: role name is empty")
ROLE_EXISTS: Final = (FAILED_PRECONDITION, "etcdserver: role name already exists")
ROLE_NOT_FOUND: Final = (FAILED_PRECONDITION, "etcdserver: role name not found")
ROLE_NOT_GRANTED: Final = (
    FAILED_PRECONDITION,
    "etcdserver: role is not granted to the user",
)
PERMISSION_NOT_GIVEN: Final = (INVALID_ARGUMENT, "etcdserver: permission not given")
PERMISSION_NOT_GRANTED: Final = (
    FAILED_PRECONDITION,
    "etcdserver: permission is not granted to the role",
)
NO_ROOT_USER: Final = (FAILED_PRECONDITION, "etcdserver: root user does not exist")
NO_ROOT_ROLE: Final = (FAILED_PRECONDITION, "etcdserver: root user does not have root role")
# Returned for a change that would lock out root, and for a permission on an empty range
INVALID_AUTH_CHANGE: Final = (INVALID_ARGUMENT, "etcdserver: invalid auth management")

NOT_SUPPORTED_BY_LEARNERS: Final = (
    FAILED_PRECONDITION,
    "etcdserver: rpc not supported for learner",
)
PEER_URLS_EXIST: Final = (FAILED_PRECONDITION, "etcdserver: Peer URLs already exists")
NOT_LEADER: Final = (FAILED_PRECONDITION, "etcdserver: not leader")
MEMBER_NOT_FOUND: Final = (NOT_FOUND, "etcdserver: member not found")
BAD_TRANSFEREE: Final = (FAILED_PRECONDITION, "etcdserver: bad leader transferee")
TRANSFER_TIMED_OUT: Final = (
    UNKNOWN,
    "etcdserver: request timed out, leader transfer took too long",
)
NO_LEADER: Final = (UNAVAILABLE, "etcdserver: no leader")
RESTORING: Final = (UNAVAILABLE, "etcdserver: the member is restoring a snapshot from the leader")
TIMED_OUT: Final = (UNAVAILABLE, "etcdserver: request timed out")
# Use this only for writes that are certain never to be applied, because etcd's Go client retries a
# write when it sees this message, or any error with the code DEADLINE_EXCEEDED or CANCELED.
# (Java's jetcd reports it to the caller instead.) The HTTP/2 error REFUSED_STREAM would not do,
# because gRPC retries it only once, possibly on the same member.
NOT_SENT: Final = (UNAVAILABLE, "there is no connection available")
PROPOSAL_TIMED_OUT: Final = (DEADLINE_EXCEEDED, "context deadline exceeded")
UNKNOWN_SERVICE: Final = (NOT_FOUND, "unknown service")


class V3Error(Exception):
    """An error to return to the client, for example `V3Error(*COMPACTED)`."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(code, message)
        self.code = code
        self.message = message


def unavailable(error: EtcdError) -> V3Error:
    """Return the error for a read that the cluster did not confirm."""
    return V3Error(UNAVAILABLE, TIMED_OUT[1] if has_timed_out(error) else error.cause)


def has_timed_out(error: EtcdError) -> bool:
    # The message is etcd's, and a reason may follow it.
    return error.cause.startswith(TIMED_OUT[1])


def http_status(code: int) -> int:
    """Return the status with which the JSON gateway reports a gRPC code."""
    return _STATUSES.get(code, 500)
