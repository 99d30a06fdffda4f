"""Raises and clears the NOSPACE alarm.

The first write that exceeds the quota raises the alarm. All members then reject writes that need
space, until enough keys are deleted or a user disarms the alarm. A member also raises the alarm
when it has too little memory for the data. It has no other way to stop the data from growing,
because it cannot refuse writes that other members have accepted.
"""

import logging
from typing import Final

from pyetcd.config import Config
from pyetcd.protocol.messages.maintenance import AlarmType
from pyetcd.server.requests.waiters import Result
from pyetcd.server.server import MemberServer
from pyetcd.v3.machine.commands import SetAlarm
from pyetcd.v3.machine.state import V3State

log = logging.getLogger(__name__)

# How long space must be free before the leader clears the alarm. It exceeds the interval at which a
# member that is short of memory renews the alarm.
CHECK_SECONDS: Final = 10.0


class Quota:
    def __init__(self, server: MemberServer, state: V3State, config: Config) -> None:
        self._server = server
        self._budget = server.budget
        self._state = state
        self._max_request_bytes = config.max_request_bytes
        # Whether the previous check found enough free space while the alarm was active
        self._had_space = False
        # The value of `V3State.alarm_activations` at the previous check
        self._activations = 0
        self._is_exhausted = False
        self._has_started = False
        self._budget.listeners.append(self._on_update)
        self._budget.periodic.append(self._renew)

    def start(self) -> None:
        """Check every few seconds whether the alarm can be cleared."""
        self._server.call_later(CHECK_SECONDS, self._check)

    def on_full(self) -> None:
        if not self._budget.has_alarm:
            self._activate()

    def _activate(self) -> None:
        if self._budget.after_alarm is None:
            self._budget.after_alarm = []
            alarm = SetAlarm(self._server.member_id, AlarmType.NOSPACE, True)
            self._server.propose(alarm, self._on_activated)

    def _on_activated(self, result: Result) -> None:
        responses, self._budget.after_alarm = self._budget.after_alarm or [], None
        for respond in responses:
            respond()

    def _on_update(self) -> None:
        budget, alarms = self._budget, self._state.alarms
        budget.has_alarm = bool(alarms) and AlarmType.NOSPACE in [alarm.kind for alarm in alarms]
        if not self._has_started and self._server.is_ready:
            self._has_started = True
            if budget.room < 0:
                self._warn_of_excess("starts above its storage quota")
        was_exhausted = self._is_exhausted
        # Peers cannot see that the data exceeds this member's memory limit.
        self._is_exhausted = budget.room < 0 and self._has_started and budget.is_limited_by_memory
        if self._is_exhausted:
            self.on_full()
            if not was_exhausted:
                self._warn_of_excess("needs the NOSPACE alarm to stay within its memory")

    def _warn_of_excess(self, problem: str) -> None:
        budget = self._budget
        log.warning(
            "this member %s: the data has %d bytes, but %s allows %d; writes fail until you %s",
            problem,
            budget.size,
            budget.limiting_setting,
            budget.quota,
            budget.memory_remedy if budget.is_fragmented else "delete keys or raise it",
        )

    def _renew(self) -> None:
        if self._is_exhausted:
            self._activate()

    def _check(self) -> None:
        """Clear the alarm on all members if space has been available for a full check interval."""
        self.start()
        budget, state = self._budget, self._state
        # Require space for a maximum-size request, or the next write could raise the alarm again.
        # A tiny quota may never have that much.
        needed = min(self._max_request_bytes, budget.quota // 2)
        has_space = budget.has_alarm and needed <= budget.room
        was_renewed = state.alarm_activations != self._activations
        if has_space and self._had_space and not was_renewed and self._server.is_leader:
            for alarm in sorted(state.alarms):
                if alarm.kind == AlarmType.NOSPACE:
                    # If this fails, the next check tries again.
                    self._server.propose(SetAlarm(*alarm, False), lambda _: None)
        self._had_space = has_space
        self._activations = state.alarm_activations
