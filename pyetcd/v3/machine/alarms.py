"""The NOSPACE and CORRUPT alarms, which are replicated through the log.

While an alarm is active, members reject the same commands as etcd does.
"""

from collections.abc import Iterable
from typing import Any, NamedTuple

import msgpack

from pyetcd.protocol.messages.maintenance import AlarmType
from pyetcd.protocol.v3_errors import CORRUPT, NO_SPACE, V3Error
from pyetcd.server.declarations import ANY_ALARM, NO_ALARM, CommandRow


class Alarm(NamedTuple):
    member_id: int
    kind: AlarmType

    def __str__(self) -> str:
        """Format the alarm as etcd does, including the trailing space."""
        member = f"memberID:{self.member_id} " if self.member_id else ""
        return f"{member}alarm:{self.kind.name} "


def check_alarms(alarms: Iterable[Alarm], row: CommandRow, command: Any) -> None:
    """Raise V3Error if an alarm forbids a command."""
    kinds = {alarm.kind for alarm in alarms}
    if AlarmType.CORRUPT in kinds and row.blocked_by is not NO_ALARM:
        raise V3Error(*CORRUPT)
    needs_space = row.space is not None and row.space(command) > 0
    if AlarmType.NOSPACE in kinds and row.blocked_by is ANY_ALARM and needs_space:
        raise V3Error(*NO_SPACE)


def encode_alarms(alarms: Iterable[Alarm]) -> bytes:
    packed: bytes = msgpack.packb(["alarms", sorted(alarms)])
    return packed


def decode_alarms(chunk: bytes) -> set[Alarm]:
    """Decode the alarms in a snapshot chunk. Raises ValueError if it is malformed."""
    try:
        value = msgpack.unpackb(chunk)
    except (TypeError, msgpack.UnpackException) as error:
        raise ValueError(f"invalid msgpack: {error}") from None
    match value:
        case ["alarms", [*records]]:
            return set(map(_decode_alarm, records))
        case _:
            raise ValueError("expected a list of alarms")


def _decode_alarm(record: object) -> Alarm:
    match record:
        case [int(member_id), int(kind)]:
            return Alarm(member_id, AlarmType(kind))
        case _:
            raise ValueError("malformed alarm")
