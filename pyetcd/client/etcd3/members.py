"""The members of the cluster, their alarms and their maintenance."""

import operator
import shutil
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, Literal, Protocol

from pyetcd.client.etcd3.connection import Connection
from pyetcd.protocol.messages import maintenance, rpc
from pyetcd.protocol.messages.maintenance import AlarmAction, AlarmType

_ALARM_TYPES: Final = {"none": AlarmType.NONE, "no space": AlarmType.NOSPACE}


class _Writable(Protocol):
    def write(self, data: bytes, /) -> object: ...


@dataclass(eq=False)
class Alarm:
    """An active alarm, whose type is `etcdrpc.NOSPACE` or `etcdrpc.CORRUPT`."""

    alarm_type: int
    member_id: int


class Member:
    """A member of the cluster."""

    def __init__(
        self,
        id: int,
        name: str,
        peer_urls: Iterable[str],
        client_urls: Iterable[str],
        etcd_client: ClusterMethods,
    ) -> None:
        self.id = id
        self.name = name
        self.peer_urls = list(peer_urls)
        self.client_urls = list(client_urls)
        self._etcd_client = etcd_client

    def __str__(self) -> str:
        return f"Member {self.id}: peer urls: {self.peer_urls}, client urls: {self.client_urls}"

    def remove(self) -> None:
        """Remove this member from the cluster."""
        self._etcd_client.remove_member(self.id)

    def update(self, peer_urls: Iterable[str]) -> None:
        """Change this member's peer URLs."""
        self._etcd_client.update_member(self.id, peer_urls)

    @property
    def active_alarms(self) -> Iterator[Alarm]:
        """The result of `list_alarms`."""
        return self._etcd_client.list_alarms(self.id)


@dataclass(eq=False)
class Status:
    """The status of the member that responded."""

    version: str
    db_size: int
    leader: Member | None
    raft_index: int
    raft_term: int


class ClusterMethods(Connection):
    @property
    def members(self) -> Iterator[Member]:
        """An iterator over the members of the cluster."""
        with self._translating_errors():
            members = self._client.member_list()
        for member in members:
            yield Member(member.id, member.name, member.peer_urls, member.client_urls, self)

    def add_member(self, urls: Iterable[str]) -> Member:
        """Add a member with these peer URLs, and return it."""
        with self._translating_errors():
            member = self._client.member_add(urls)
        return Member(member.id, member.name, member.peer_urls, member.client_urls, self)

    def remove_member(self, member_id: int) -> None:
        """Remove a member from the cluster."""
        with self._translating_errors():
            self._client.member_remove(member_id)

    def update_member(self, member_id: int, peer_urls: Iterable[str]) -> None:
        """Change the peer URLs of a member."""
        with self._translating_errors():
            self._client.member_update(member_id, peer_urls)

    def status(self) -> Status:
        """Return the status of any member that responds."""
        with self._translating_errors():
            status = self._client.status()
        leader = next((member for member in self.members if member.id == status.leader), None)
        return Status(status.version, status.db_size, leader, status.raft_index, status.raft_term)

    def compact(self, revision: int, physical: bool = False) -> None:
        """Discard the history before `revision`. `physical` waits until it has been removed."""
        request = rpc.CompactionRequest(operator.index(revision), bool(physical))
        self._call(request, rpc.CompactionResponse)

    def defragment(self) -> None:
        """Defragment the database of one member."""
        self._call(maintenance.DefragmentRequest(), maintenance.DefragmentResponse)

    def hash(self) -> int:
        """Return a hash of one member's data."""
        return self._call(maintenance.HashRequest(), maintenance.HashResponse).hash

    def snapshot(self, file_obj: _Writable) -> None:
        """Write a backup to a binary file, after verifying it in the temporary directory."""
        with TemporaryDirectory() as directory, self._translating_errors():
            path = Path(directory, "snapshot.db")
            self._client.snapshot_save(path)
            with path.open("rb") as verified:
                shutil.copyfileobj(verified, file_obj)

    def create_alarm(self, member_id: int = 0) -> list[Alarm]:
        """Raise a NOSPACE alarm, which makes the cluster reject writes, and return it."""
        return self._alarm(AlarmAction.ACTIVATE, member_id, AlarmType.NOSPACE)

    def list_alarms(
        self, member_id: int = 0, alarm_type: Literal["none", "no space"] = "none"
    ) -> Iterator[Alarm]:
        """Iterate over the alarms of a type, or over all. The server ignores `member_id`."""
        if alarm_type not in _ALARM_TYPES:
            raise ValueError(f"unknown alarm type {alarm_type!r}; use 'none' or 'no space'")
        yield from self._alarm(AlarmAction.GET, member_id, _ALARM_TYPES[alarm_type])

    def disarm_alarm(self, member_id: int = 0) -> list[Alarm]:
        """Clear the NOSPACE alarm that has this `member_id`, and return it if it was active."""
        return self._alarm(AlarmAction.DEACTIVATE, member_id, AlarmType.NOSPACE)

    def _alarm(self, action: AlarmAction, member_id: int, kind: AlarmType) -> list[Alarm]:
        request = maintenance.AlarmRequest(action, operator.index(member_id), kind)
        response = self._call(request, maintenance.AlarmResponse)
        return [Alarm(alarm.alarm, alarm.memberID) for alarm in response.alarms]
