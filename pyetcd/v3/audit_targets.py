"""What each v3 request and command acts on, for the audit log.

Fields are picked by name from a fixed list, so that no value, password or hash can be among them.
"""

from collections.abc import Iterator
from enum import IntEnum
from typing import Any, Final

from pyetcd.audit.classes import Audit
from pyetcd.audit.log import Target
from pyetcd.base.parsers.urls import without_credentials
from pyetcd.protocol.messages import auth_service as auth
from pyetcd.protocol.messages import browse, cluster, election, lease, lock, maintenance, rpc
from pyetcd.protocol.messages.auth import Type
from pyetcd.protocol.messages.candidates import CandidatesRequest
from pyetcd.protocol.messages.history import RevertRequest
from pyetcd.v3.machine import commands
from pyetcd.v3.store.keys import end_of_prefix

# The commands that each member records when it applies them
APPLIED: Final = {
    **dict.fromkeys(commands.AUTH_CHANGES, Audit.ADMIN),
    **dict.fromkeys(
        (commands.Compact, commands.Revert, commands.Undo, commands.SetAlarm), Audit.MAINTENANCE
    ),
}

# The fields that are recorded under their own names
_PLAIN: Final = ("user", "role", "key", "range_end", "revision")
_ALL_KEYS: Final[Target] = {"key": b"\0", "range_end": b"\0"}


def targets_of(subject: Any) -> Iterator[Target]:
    """Yield the target of a request or command, or one for each part of a transaction."""
    if isinstance(subject, rpc.TxnRequest):
        yield from _parts_of(subject, "")
    else:
        yield _target_of(subject)


def _target_of(subject: Any) -> Target:
    match subject:
        case rpc.PutRequest():
            return {"key": subject.key}
        case rpc.WatchCreateRequest():
            return {"key": subject.key or b"\0", "range_end": subject.range_end}
        case (
            auth.AuthUserAddRequest()
            | auth.AuthUserGetRequest()
            | auth.AuthUserDeleteRequest()
            | auth.AuthUserChangePasswordRequest()
            | auth.AuthUserRevokeRoleRequest()
            | commands.AddUser()
            | commands.DeleteUser()
            | commands.ChangePassword()
        ):
            return {"user": subject.name, **_plain(subject)}
        case auth.AuthRoleAddRequest() | commands.AddRole() | commands.DeleteRole():
            return {"role": subject.name}
        case auth.AuthRoleGrantPermissionRequest():
            kind = "" if subject.perm is None else _name(Type, subject.perm.permType)
            return {"role": subject.name, **_plain(subject.perm), "permission": kind}
        case commands.GrantPermission():
            return {**_plain(subject), "permission": _name(Type, subject.kind)}
        case RevertRequest(only=[_, *_] as revisions) | commands.Undo(revisions=revisions):
            undone = ",".join(map(str, revisions))
            return {"key": subject.key, "range_end": subject.range_end, "undo": undone}
        case maintenance.AlarmRequest():
            return _alarm(subject.memberID, subject.alarm, subject.action)
        case commands.SetAlarm():
            actions = maintenance.AlarmAction
            action = actions.ACTIVATE if subject.is_active else actions.DEACTIVATE
            return _alarm(subject.member_id, subject.kind, action)
        case cluster.MemberAddRequest():
            return {"peer_urls": _urls(subject.peerURLs), "learner": subject.isLearner}
        case cluster.MemberUpdateRequest():
            return {"member": f"{subject.ID:x}", "peer_urls": _urls(subject.peerURLs)}
        case cluster.MemberPromoteRequest() | cluster.MemberRemoveRequest():
            return {"member": f"{subject.ID:x}"}
        case maintenance.MoveLeaderRequest():
            return {"member": f"{subject.targetID:x}"}
        case (
            lease.LeaseRevokeRequest()
            | lease.LeaseTimeToLiveRequest()
            | rpc.LeaseKeepAliveRequest()
        ):
            return {"lease": f"{subject.ID:x}"}
        case lock.LockRequest() | election.CampaignRequest() | election.LeaderRequest():
            return _below(subject.name + b"/")
        case election.ProclaimRequest() | election.ResignRequest():
            return _plain(subject.leader)
        case browse.ChildrenRequest() | browse.UsageRequest():
            return _below(subject.folder)
        case browse.SearchRequest() | CandidatesRequest():
            # The text of a search is omitted, because it may be part of a value.
            return _ALL_KEYS
        case _:
            return _plain(subject)


def _parts_of(txn: rpc.TxnRequest, outer_branch: str) -> Iterator[Target]:
    for compare in txn.compare:
        keys: Target = {"key": compare.key, "range_end": compare.range_end}
        yield keys | {"operation": "compare", "branch": outer_branch}
    for name, operations in ("success", txn.success), ("failure", txn.failure):
        branch = outer_branch or name
        for part in operations:
            if part.request_txn is not None:
                yield from _parts_of(part.request_txn, branch)
            for operation, request in (
                ("range", part.request_range),
                ("put", part.request_put),
                ("delete", part.request_delete_range),
            ):
                if request is not None:
                    yield _plain(request) | {"operation": operation, "branch": branch}


def _plain(subject: object) -> Target:
    return {name: value for name in _PLAIN if (value := getattr(subject, name, 0)) not in (0, b"")}


def _below(prefix: bytes) -> Target:
    return {"key": prefix or b"\0", "range_end": end_of_prefix(prefix)}


def _alarm(member_id: int, kind: int, action: int) -> Target:
    return {
        "member": f"{member_id:x}",
        "alarm": _name(maintenance.AlarmType, kind),
        "action": _name(maintenance.AlarmAction, action),
    }


def _name(names: type[IntEnum], number: int) -> str:
    return next((member.name for member in names if member == number), str(number))


def _urls(urls: list[str]) -> str:
    return without_credentials(",".join(urls))


def has_prefix(target: Target, prefixes: tuple[bytes, ...]) -> bool:
    """Return whether a target's key or range includes a key with one of the prefixes."""
    key, end = target.get("key"), target.get("range_end")
    key = key if isinstance(key, bytes) else b""
    if key.startswith(prefixes):
        return True
    if not isinstance(end, bytes) or not end:
        return False
    return any(key < prefix and (end == b"\0" or prefix < end) for prefix in prefixes)
