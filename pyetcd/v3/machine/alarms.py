"""The alarms of a cluster: NOSPACE and CORRUPT. The log changes them, so all members have the same.

While one is active, members refuse the commands that etcd refuses.
"""

import sys
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

import msgpack

from pyetcd.v3.errors import CORRUPT, NO_SPACE, V3Error
from pyetcd.v3.machine.commands import Compact, GrantLease, Revert, RevokeLease, Undo
from pyetcd.v3.machine.requests import check_txn
from pyetcd.v3.messages.maintenance import AlarmType
from pyetcd.v3.messages.rpc import DeleteRangeRequest, PutRequest, TxnRequest

_CHANGES: Final = (
    PutRequest
    | DeleteRangeRequest
    | TxnRequest
    | Compact
    | GrantLease
    | RevokeLease
    | Revert
    | Undo
)


class Alarm(NamedTuple):
    """An active alarm."""

    member_id: int
    kind: AlarmType

    def __str__(self) -> str:
        """Return etcd's text, which ends with a blank."""
        member = f"memberID:{self.member_id} " if self.member_id else ""
        return f"{member}alarm:{self.kind.name} "


def check_alarms(alarms: Iterable[Alarm], command: Any) -> None:
    """Raise V3Error if an alarm forbids a command."""
    kinds = {alarm.kind for alarm in alarms}
    if AlarmType.CORRUPT in kinds and isinstance(command, _CHANGES):
        raise V3Error(*CORRUPT)
    if AlarmType.NOSPACE in kinds and writes_keys_or_leases(command):
        raise V3Error(*NO_SPACE)


def writes_keys_or_leases(command: Any) -> bool:
    """Return whether a command can add a key, a version of a key, or a lease."""
    if isinstance(command, TxnRequest):
        return check_txn(command, max_operations=sys.maxsize).put_bytes > 0
    return isinstance(command, PutRequest | GrantLease | Revert | Undo)


def encode_alarms(alarms: Iterable[Alarm]) -> bytes:
    """Return the chunk of a snapshot that has the alarms."""
    packed: bytes = msgpack.packb(["alarms", sorted(alarms)])
    return packed


def decode_alarms(chunk: bytes) -> set[Alarm]:
    """Return the alarms in a chunk. Raises ValueError."""
    try:
        value = msgpack.unpackb(chunk)
    except (TypeError, msgpack.UnpackException) as error:
        raise ValueError(f"not msgpack: {error}") from None
    match value:
        case ["alarms", [*records]]:
            return set(map(_decode_alarm, records))
        case _:
            raise ValueError("there are no alarms in it")


def _decode_alarm(record: object) -> Alarm:
    match record:
        case [int(member_id), int(kind)]:
            return Alarm(member_id, AlarmType(kind))
        case _:
            raise ValueError("not an alarm")
