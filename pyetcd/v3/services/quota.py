"""Keeps the keys within `-quota-backend-bytes`.

The first write that needs more space activates the alarm NOSPACE. Then all members refuse such
writes, until keys were deleted or a user has deactivated the alarm.
"""

import logging
import sys
from typing import Final

from pyetcd.config import Config
from pyetcd.server.server import MemberServer
from pyetcd.server.waiting import Result
from pyetcd.v3.errors import NO_SPACE, V3Error
from pyetcd.v3.machine.commands import SetAlarm
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.messages.maintenance import AlarmType
from pyetcd.v3.transport.call import Call

log = logging.getLogger(__name__)

CHECK_SECONDS: Final = 10.0


class Quota:
    """Activates and deactivates the alarm NOSPACE."""

    def __init__(self, server: MemberServer, state: V3State, config: Config) -> None:
        self._server = server
        self._state = state
        self._quota_bytes = config.quota_bytes if config.quota_bytes >= 0 else sys.maxsize
        # The space for any single request. If there is less, the next one could activate the alarm
        # again.
        self._free_bytes = min(config.max_request_bytes, self._quota_bytes // 2)
        # Whether there was space at the last check during an alarm
        self._had_space = False

    def start(self) -> None:
        """Check every few seconds whether the alarm can end."""
        self._server.call_later(CHECK_SECONDS, self._check)

    def admit(self, size: int, call: Call) -> bool:
        """Return whether there is space for a write of `size` bytes; otherwise refuse the call."""
        if self._state.store.size + size <= self._quota_bytes:
            return True
        self._refuse(size, call)
        return False

    def _refuse(self, size: int, call: Call) -> None:
        """Activate the alarm if it is not active yet, and then refuse the call."""

        def refuse(_: Result) -> None:
            call.fail(V3Error(*NO_SPACE))

        if self._is_alarm_active():
            refuse(None)
        else:
            log.warning(
                "no space for a write of %d bytes from %s, because the keys have %d bytes and"
                " -quota-backend-bytes is %d: delete keys or raise the quota",
                size,
                call.remote_address,
                self._state.store.size,
                self._quota_bytes,
            )
            alarm = SetAlarm(self._server.member_id, AlarmType.NOSPACE, True)
            self._server.propose(alarm, refuse)

    def _is_alarm_active(self) -> bool:
        return any(alarm.kind == AlarmType.NOSPACE for alarm in self._state.alarms)

    def _check(self) -> None:
        """Deactivate the alarm on all members if there was space for a whole period."""
        self.start()
        is_active = self._is_alarm_active()
        has_space = self._state.store.size + self._free_bytes <= self._quota_bytes
        if is_active and has_space and self._had_space and self._server.is_leader:
            for alarm in sorted(self._state.alarms):
                if alarm.kind == AlarmType.NOSPACE:
                    # If this fails, the next check tries again.
                    self._server.propose(SetAlarm(*alarm, False), lambda _: None)
        self._had_space = is_active and has_space
