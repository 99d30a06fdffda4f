"""Tracks etcd's NOSPACE alarms, because its log also has the writes that they rejected."""

from pyetcd.base.bbolt import Database
from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.lease import LeaseGrantRequest
from pyetcd.protocol.messages.maintenance import AlarmAction, AlarmMember, AlarmRequest, AlarmType
from pyetcd.protocol.messages.rpc import PutRequest, TxnRequest


class Alarms:
    def __init__(self, database: Database | None) -> None:
        rows = database.rows(b"alarm") if database is not None else ()
        alarms = (AlarmMember.decode(key) for key, _ in rows)
        self._full_members = {row.memberID for row in alarms if row.alarm == AlarmType.NOSPACE}

    def apply(self, request: AlarmRequest) -> None:
        if request.alarm == AlarmType.NOSPACE:
            if request.action == AlarmAction.ACTIVATE:
                self._full_members.add(request.memberID)
            elif request.action == AlarmAction.DEACTIVATE:
                self._full_members.discard(request.memberID)

    def rejects(self, message: Message) -> bool:
        if not self._full_members:
            return False
        if isinstance(message, TxnRequest):
            operations = (*message.success, *message.failure)
            return any(operation.request_put is not None for operation in operations)
        return isinstance(message, (PutRequest, LeaseGrantRequest))
