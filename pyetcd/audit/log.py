"""Formats audit events as JSON lines, and reports on the state of the audit log."""

import asyncio
import json
import logging
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache, partial
from itertools import count
from json.encoder import encode_basestring_ascii
from typing import Final, NamedTuple, TypeAlias

from pyetcd.audit import notices
from pyetcd.audit.classes import Audit
from pyetcd.audit.outputs import open_output
from pyetcd.audit.queues import Queues
from pyetcd.base.system import real_time as time
from pyetcd.base.system.logs import NOTICE
from pyetcd.base.system.throttled_log import INTERVAL_SECONDS
from pyetcd.config.audit import AuditConfig
from pyetcd.monitoring.metric import Metric, counters, gauge

log = logging.getLogger(__name__)

# The outcomes of a record
STARTED: Final = "started"
APPLIED: Final = "applied"
OK: Final = "ok"
FAILED: Final = "failed"
DENIED: Final = "denied"
# The change may still take effect, for example after a timeout.
UNKNOWN: Final = "unknown"

# The limit on each string in a record, after escaping. It keeps lines below the 4096 bytes that a
# pipe writes atomically.
MAX_TEXT_BYTES: Final = 400
_CHECK_SECONDS: Final = 1.0

# What a request acts on, such as {"user": "alice", "role": "root"}
Target: TypeAlias = dict[str, str | bytes | int]


class Sender(NamedTuple):
    """Who sent a request. Each field is "" if it is unknown."""

    user: str = ""
    # The serial number of the connection's client certificate
    serial: str = ""
    address: str = ""


class AuditLog:
    def __init__(
        self, config: AuditConfig | None = None, member: str = "", recorded_index: int = 0
    ) -> None:
        """Without `config`, events only leave their notices in the ordinary log.

        Log entries up to `recorded_index` are from an earlier run, and get no `applied` record.
        """
        self.recorded_index = recorded_index
        self.is_enabled = config is not None
        self.read_prefixes = () if config is None else config.read_prefixes
        self.write_prefixes = () if config is None else config.write_prefixes
        self._output = "" if config is None else config.output
        self._member = _quoted(member)
        # Beginning at the time keeps the IDs unique across restarts.
        self._ids = count(time.time_ns() // 1000)
        self._queues: Queues | None = None
        if config is not None:
            self._queues = Queues(partial(open_output, config), self._describe_drops)
        self._timer: asyncio.TimerHandle | None = None
        # The number of drops in the last warning, and the earliest time for the next one
        self._logged_drops = 0
        self._next_warning = 0.0
        self._problem = ""
        self._dropped = 0
        self._last_drop = 0.0

    def start(self) -> None:
        if self._queues is not None:
            log.info("writing the audit log to %s", self._output)
            self._queues.start()
            self._check()

    async def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._queues is not None:
            await self._queues.close()

    # ---------------------------------------------------------------------------------- records

    def event(self, kind: Audit, method: str, sender: Sender, targets: Sequence[Target]) -> Event:
        """Describe a request. Each of its records is written once for each target."""
        heads = self._heads(kind, method, sender, targets) if self.is_enabled else []
        return Event(self._queues, kind, heads, method, targets[0])

    def deny(self, method: str, sender: Sender, targets: Sequence[Target], error: str) -> None:
        self.event(Audit.DENIALS, method, sender, targets).finish(DENIED, error)

    def login(self, method: str, sender: Sender, error: str = "") -> None:
        """Record a login, which has failed if there is an `error`."""
        if error == notices.INCORRECT_PASSWORD:
            notices.log_incorrect_password(method, sender.user, sender.address)
        if error:
            self.deny(method, sender, [{}], error)
        else:
            self.event(Audit.LOGINS, method, sender, [{}]).finish(OK)

    def _heads(
        self, kind: Audit, method: str, sender: Sender, targets: Sequence[Target]
    ) -> list[str]:
        """Return the fields between the time and the outcome, for each target."""
        head = (
            f'"member":{self._member},"id":{next(self._ids)},"class":"{kind.value}",'
            f'"user":{_quoted(sender.user)},"serial":{_quoted(sender.serial)},'
            f'"address":{_quoted(sender.address)},"method":{_quoted(method)},"target":'
        )
        return [f"{head}{{{_fields(target)}}}" for target in targets]

    def _describe_drops(self, kind: Audit, records: int) -> str:
        heads = self._heads(kind, "Audit.Drop", Sender(), [{"records": records}])
        return _lines(heads, '"outcome":"dropped"')[0]

    # ------------------------------------------------------------------------------- monitoring

    def _check(self) -> None:
        """Log new problems. The writer thread cannot, because it may be blocked."""
        assert self._queues is not None, "only an enabled audit log is checked"
        self._timer = asyncio.get_running_loop().call_later(_CHECK_SECONDS, self._check)
        problem, dropped = self._queues.problem, sum(self._queues.dropped.values())
        if problem and not self._problem:
            text = "cannot write the audit log to %s: %s; check --audit-log-output and its disk"
            log.warning(text, self._output, problem)
        elif self._problem and not problem:
            log.log(NOTICE, "the audit log is being written again")
        if dropped > self._dropped:
            self._last_drop = time.time()
        if dropped > self._logged_drops and time.monotonic() >= self._next_warning:
            self._logged_drops, self._next_warning = dropped, time.monotonic() + INTERVAL_SECONDS
            log.warning("the audit log has dropped %d records since the start", dropped)
        self._problem, self._dropped = problem, dropped

    def metrics(self) -> Iterator[Metric]:
        if self._queues is None:
            return
        dropped = self._queues.dropped
        yield counters(
            "pyetcd_audit_dropped_records_total",
            "Audit records that were dropped because the output was too slow or failed.",
            ("class",),
            [((kind.value,), records) for kind, records in dropped.items()],
        )
        yield gauge(
            "pyetcd_audit_last_drop_timestamp_seconds",
            "When an audit record was last dropped, or 0 if none was.",
            time.time() if sum(dropped.values()) > self._dropped else self._last_drop,
        )
        yield gauge(
            "pyetcd_audit_output_failing",
            "1 if the output of the audit log is blocked, full or otherwise unusable.",
            bool(self._queues.problem),
        )


class Event:
    """One audited request, from its admission to its outcome."""

    def __init__(
        self, queues: Queues | None, kind: Audit, heads: list[str], action: str, target: Target
    ) -> None:
        self._queues = queues
        self._kind = kind
        self._heads = heads
        self._target = target
        self._outcome = ""
        # The name by which `notices.py` knows the request
        self.action = action

    def start(self, proceed: Callable[[], object]) -> bool:
        """Record that a change is about to run, and return whether it may run at once.

        Otherwise, `proceed` is called shortly, once the record would survive a crash of the member.
        """
        lines = _lines(self._heads, f'"outcome":"{STARTED}"')
        return self._queues is None or not self._queues.add(self._kind, lines, proceed)

    def finish(self, outcome: str, error: str = "", details: Target | None = None) -> None:
        """Record the first outcome, and also a success that follows an unknown one."""
        if self._outcome and (self._outcome, outcome) != (UNKNOWN, OK):
            return
        self._outcome = outcome
        if outcome == OK:
            notices.log_change(self.action, self._target)
        if self._queues is not None:
            tail = _fields({"outcome": outcome, "error": error, **(details or {})})
            self._queues.add(self._kind, _lines(self._heads, tail))


def _lines(heads: list[str], tail: str) -> list[str]:
    seconds, microseconds = divmod(time.time_ns() // 1000, 1_000_000)
    stamp = f"{_date_and_time(seconds)}.{microseconds:06d}Z"
    return [f'{{"time":"{stamp}",{head},{tail}}}\n' for head in heads]


@lru_cache(maxsize=1)
def _date_and_time(seconds: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds))


def _fields(values: Target) -> str:
    """Encode the members of a JSON object, omitting empty strings."""
    fields = []
    for name, value in values.items():
        if isinstance(value, int):
            fields.append(f'"{name}":{json.dumps(value)}')
        elif value:
            fields.append(f'"{name}":{_quoted(value)}')
    return ",".join(fields)


def _quoted(text: str | bytes) -> str:
    """Return a JSON string of limited length that consists of printable ASCII characters."""
    kept = MAX_TEXT_BYTES
    while True:
        part = text[:kept]
        if isinstance(part, bytes):
            part = part.decode(errors="backslashreplace")
        elif not part.isascii():
            # Strict JSON parsers reject the surrogates that stand for invalid UTF-8.
            part = part.encode(errors="backslashreplace").decode()
        if len(text) > kept:
            part += f"... ({len(text)} in total)"
        quoted = encode_basestring_ascii(part)
        if len(quoted) <= MAX_TEXT_BYTES:
            return quoted
        kept = kept * 3 // 4
