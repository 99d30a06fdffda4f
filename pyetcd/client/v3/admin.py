"""Client methods for maintenance, membership and users, named after etcdctl's commands."""

import os
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final, Literal, TypeAlias

from pyetcd.client.errors import NotEtcd
from pyetcd.client.request import listed
from pyetcd.client.v3 import snapshot
from pyetcd.client.v3.gateway import GatewayClient, checked
from pyetcd.client.v3.wire import Key, decoded, header_of, range_of
from pyetcd.protocol.messages import Message, auth, cluster, maintenance
from pyetcd.protocol.messages import auth_service as users
from pyetcd.protocol.messages.rare import RareMessage
from pyetcd.protocol.messages.rpc import CompactionRequest

Access: TypeAlias = Literal["read", "write", "readwrite"]
# In the order of their numbers in the API
_ACCESS: Final[tuple[Access, ...]] = ("read", "write", "readwrite")


@dataclass(frozen=True, slots=True)
class Member:
    """A member of the cluster.

    Attributes:
        id: The member ID, which pyetcdctl prints in hexadecimal.
        name: The member's name; empty until the member has started for the first time.
        peer_urls: The URLs at which other members reach it.
        client_urls: The URLs that it advertises to clients.
        is_learner: Whether it replicates the log without voting.
    """

    id: int
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...]
    is_learner: bool


@dataclass(frozen=True, slots=True)
class Status:
    """The status of one member.

    Attributes:
        member_id: The ID of the member that responded.
        version: The etcd version that it reports.
        leader: The ID of the leader, or 0 if there is none.
        db_size: The size of its database in bytes.
        revision: The current revision of its store.
        raft_index: The index of the last committed Raft log entry.
        raft_term: The current Raft term.
        is_learner: Whether it replicates the log without voting.
        errors: Active alarms and other problems, such as an exceeded quota.
    """

    member_id: int
    version: str
    leader: int
    db_size: int
    revision: int
    raft_index: int
    raft_term: int
    is_learner: bool
    errors: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Alarm:
    """An active alarm. The cluster rejects some requests until the alarm is disarmed.

    Attributes:
        member_id: The ID of the member that raised it.
        kind: "NOSPACE" if the quota was exceeded, or "CORRUPT".
    """

    member_id: int
    kind: str


@dataclass(frozen=True, slots=True)
class Permission:
    """A role's access to one key, or to all keys from `key` up to but excluding `range_end`."""

    access: Access
    key: str
    range_end: str = ""


class _Ignored(RareMessage):
    """Stands for any response whose content is of no interest."""


class Admin:
    """The methods of `AsyncClient` that maintain the cluster and manage its users."""

    def __init__(self, gateway: GatewayClient) -> None:
        self._gateway = gateway

    async def _read[M: Message](self, request: Message, kind: type[M]) -> M:
        return await self._gateway.call(request, kind)

    async def _change(self, kind: type[Message], **fields: object) -> None:
        await self._gateway.call(checked(kind, **fields), _Ignored)

    # ------------------------------------------------------------------------------- the cluster

    async def status(self, endpoint: str = "") -> Status:
        """Return the status of the member at `endpoint`, or of any member that responds."""
        request, kind = maintenance.StatusRequest(), maintenance.StatusResponse
        status = await self._gateway.call(request, kind, endpoint=endpoint)
        return Status(
            header_of(status).member_id,
            status.version,
            status.leader,
            status.dbSize,
            header_of(status).revision,
            status.raftIndex,
            status.raftTerm,
            status.isLearner,
            tuple(status.errors),
        )

    async def compact(self, revision: int) -> None:
        """Compact the history, so that revisions before `revision` cannot be read or watched."""
        await self._change(CompactionRequest, revision=str(revision))

    async def alarm_list(self) -> tuple[Alarm, ...]:
        """Return the active alarms."""
        return _alarms_from(await self._read(maintenance.AlarmRequest(), maintenance.AlarmResponse))

    async def alarm_disarm(self) -> tuple[Alarm, ...]:
        """Clear all alarms and return them. An alarm is raised again if its cause remains."""
        cleared: list[Alarm] = []
        kind = maintenance.AlarmResponse
        for alarm in (await self._read(maintenance.AlarmRequest(), kind)).alarms:
            action = maintenance.AlarmAction.DEACTIVATE
            request = maintenance.AlarmRequest(action, alarm.memberID, alarm.alarm)
            cleared += _alarms_from(await self._gateway.call(request, kind))
        return tuple(cleared)

    async def snapshot_save(self, path: str | os.PathLike[str]) -> int:
        """Save a backup of the whole cluster to a file, and return its size in bytes.

        The file is replaced only after the checksum has been verified, and only its owner can read
        it. Raises Unavailable if the cluster has no leader or the download is damaged, and OSError
        if the file cannot be written.
        """
        return await snapshot.save(self._gateway, path)

    async def member_list(self) -> tuple[Member, ...]:
        """Return all members of the cluster."""
        response = await self._read(cluster.MemberListRequest(), cluster.MemberListResponse)
        return tuple(map(_member_from, response.members))

    async def member_add(
        self, peer_urls: str | Iterable[str], *, is_learner: bool = False
    ) -> Member:
        """Add a member to the cluster and return it. Start its process after this call.

        A learner replicates the log but does not vote until it is promoted with `member_promote`.
        """
        request = checked(
            cluster.MemberAddRequest, peerURLs=listed(peer_urls), isLearner=is_learner
        )
        return _member_from((await self._gateway.call(request, cluster.MemberAddResponse)).member)

    async def member_update(self, member_id: int, peer_urls: str | Iterable[str]) -> None:
        """Change the peer URLs of a member."""
        await self._change(
            cluster.MemberUpdateRequest, ID=str(member_id), peerURLs=listed(peer_urls)
        )

    async def member_promote(self, member_id: int) -> None:
        """Promote a learner to a voting member. Raises Refused if it has not caught up yet."""
        await self._change(cluster.MemberPromoteRequest, ID=str(member_id))

    async def member_remove(self, member_id: int) -> None:
        """Remove a member from the cluster, which makes its process exit."""
        await self._change(cluster.MemberRemoveRequest, ID=str(member_id))

    # ----------------------------------------------------------------------------- users and roles

    async def auth_enable(self) -> None:
        """Enable authentication. The user `root` must exist and have the role `root`."""
        await self._change(users.AuthEnableRequest)

    async def auth_disable(self) -> None:
        """Disable authentication, which gives every client full access."""
        await self._change(users.AuthDisableRequest)

    async def auth_status(self) -> bool:
        """Return whether authentication is enabled."""
        return (await self._read(users.AuthStatusRequest(), users.AuthStatusResponse)).enabled

    async def user_add(self, name: str, password: str | None) -> None:
        """Create a user with no roles. If `password` is None, it needs a certificate to log in."""
        login = {"options": {"no_password": True}} if password is None else {"password": password}
        await self._change(users.AuthUserAddRequest, name=name, **login)

    async def user_delete(self, name: str) -> None:
        """Delete a user."""
        await self._change(users.AuthUserDeleteRequest, name=name)

    async def user_passwd(self, name: str, password: str) -> None:
        """Change a user's password."""
        await self._change(users.AuthUserChangePasswordRequest, name=name, password=password)

    async def user_list(self) -> tuple[str, ...]:
        """Return the names of all users."""
        return tuple(
            (await self._read(users.AuthUserListRequest(), users.AuthUserListResponse)).users
        )

    async def user_get(self, name: str) -> tuple[str, ...]:
        """Return the names of a user's roles."""
        request = checked(users.AuthUserGetRequest, name=name)
        return tuple((await self._read(request, users.AuthUserGetResponse)).roles)

    async def user_grant_role(self, name: str, role: str) -> None:
        """Grant a role to the user `name`."""
        await self._change(users.AuthUserGrantRoleRequest, user=name, role=role)

    async def user_revoke_role(self, name: str, role: str) -> None:
        """Revoke a role from the user `name`."""
        await self._change(users.AuthUserRevokeRoleRequest, name=name, role=role)

    async def role_add(self, name: str) -> None:
        """Create a role with no permissions."""
        await self._change(users.AuthRoleAddRequest, name=name)

    async def role_delete(self, name: str) -> None:
        """Delete a role, and revoke it from all users."""
        await self._change(users.AuthRoleDeleteRequest, role=name)

    async def role_list(self) -> tuple[str, ...]:
        """Return the names of all roles."""
        return tuple(
            (await self._read(users.AuthRoleListRequest(), users.AuthRoleListResponse)).roles
        )

    async def role_get(self, name: str) -> tuple[Permission, ...]:
        """Return a role's permissions."""
        request = checked(users.AuthRoleGetRequest, role=name)
        return tuple(
            Permission(_ACCESS[granted.permType], decoded(granted.key), decoded(granted.range_end))
            for granted in (await self._read(request, users.AuthRoleGetResponse)).perm
        )

    async def role_grant_permission(
        self, name: str, access: Access, key: Key, *, prefix: bool = False
    ) -> None:
        """Grant a role access to `key`, or to all keys that start with `key` if `prefix` is true.

        `access` is "read", "write" or "readwrite".
        """
        if access.lower() not in _ACCESS:
            raise ValueError(f"unknown access {access!r}; use {', '.join(_ACCESS)}")
        request = checked(users.AuthRoleGrantPermissionRequest, name=name)
        request.perm = auth.Permission(auth.Type[access.upper()], *range_of(key, prefix))
        await self._gateway.call(request, _Ignored)

    async def role_revoke_permission(self, name: str, key: Key, *, prefix: bool = False) -> None:
        """Revoke a permission from a role. `key` and `prefix` must match the original grant."""
        request = checked(users.AuthRoleRevokePermissionRequest, role=name)
        request.key, request.range_end = range_of(key, prefix)
        await self._gateway.call(request, _Ignored)


def _alarms_from(response: maintenance.AlarmResponse) -> tuple[Alarm, ...]:
    return tuple(
        Alarm(alarm.memberID, str(alarm.to_dict().get("alarm", ""))) for alarm in response.alarms
    )


def _member_from(member: cluster.Member | None) -> Member:
    if member is None:
        raise NotEtcd
    urls = tuple(member.peerURLs), tuple(member.clientURLs)
    return Member(member.ID, member.name, *urls, member.isLearner)
