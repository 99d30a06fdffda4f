"""Clears the CORRUPT alarm of a member that was removed or replaced.

The alarm says that one member's data is suspect, which no longer matters once that member is gone.
"""

from typing import Final

from pyetcd.protocol.messages.maintenance import AlarmType
from pyetcd.server.server import MemberServer
from pyetcd.v3.machine.commands import SetAlarm
from pyetcd.v3.machine.state import V3State

CHECK_SECONDS: Final = 1.0


def clear_orphaned_alarms(server: MemberServer, state: V3State) -> None:
    """Clear orphaned alarms if this member is the leader, and repeat every second."""
    server.call_later(CHECK_SECONDS, lambda: clear_orphaned_alarms(server, state))
    if not server.is_leader:
        return
    for alarm in sorted(state.alarms):
        if alarm.kind == AlarmType.CORRUPT and alarm.member_id in server.cluster.removed:
            # If this fails, the next check tries again.
            server.propose(SetAlarm(*alarm, False), lambda _: None)
