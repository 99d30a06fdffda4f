"""Makes sure that a command which raises an exception does so on all servers.

An exception of `apply` can come from the command, and is then the same everywhere. But it can also
come from one server: its memory is full, or it runs older code. If that server went on, its state
would silently differ from the others.

So a server that raises applies no further entry until a majority of the voters has reported the
same failure. Reports are entries of the log. A server that differs from the majority ends.

After a bug in `apply` is repaired, its old commands would have another outcome. So a server that
starts keeps the outcome that the reports in its log show.
"""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Final, cast

from raft.codec import pack, unpack
from raft.types import Entry

# Each entry begins with a key of 16 bytes. All others are random.
REPORT_KEY: Final = b"raft.Server:fail"
# Reports can be lost with a leader.
_RETRY_SECONDS: Final = 0.5
# More than the log of a leader usually has. A server that is further behind gets a snapshot.
_MAX_RAISED: Final = 50_000


class Outcomes:
    """The reports on commands for which `apply` has raised an exception on some server.

    Invariants:
      1. No report is forgotten before this server has applied the command.
    """

    def __init__(
        self,
        server_id: int,
        propose: Callable[[bytes], None],
        call_later: Callable[[float, Callable[[], None]], object],
    ) -> None:
        """`propose` may lose the report."""
        # All servers with a vote in the configuration that is in force.
        self.voters: tuple[int, ...] = ()
        self._server_id = server_id
        self._propose = propose
        self._call_later = call_later
        self._has_counted = False
        # For each reported command the servers that raised an exception, and those that did not.
        self._reports: dict[int, tuple[set[int], set[int]]] = {}
        # For each command in the log at the start the servers that had raised an exception.
        self._recalled: dict[int, set[int]] = {}
        # The newest commands that raised an exception here, in their order.
        self._raised: dict[int, None] = {}
        # The newest command that is not in `_raised` any more.
        self._forgotten = 0
        # The outcomes that this server still has to report.
        self._unreported: dict[int, bool] = {}

    @property
    def has_reports(self) -> bool:
        """Whether the log has a report, so that all servers must understand reports."""
        return bool(self._recalled) or self._has_counted

    def is_report(self, entry: Entry) -> bool:
        """Return whether an entry is a report, which the application must not see."""
        return entry.data.startswith(REPORT_KEY)

    def recall(self, entries: Iterable[Entry]) -> int:
        """Learn what happened before this start from the entries on the disk.

        Returns the last reported command. It is committed, because others are not applied.
        """
        for entry in filter(self.is_report, entries):
            command_index, server_id, has_raised = _decode(entry)
            raised = self._recalled.setdefault(command_index, set())
            (raised.add if has_raised else raised.discard)(server_id)
        return max(self._recalled, default=0)

    def has_failed_before(self, command_index: int) -> bool:
        """Return whether most servers had raised an exception before this start."""
        raised = self._recalled.get(command_index, set())
        return 2 * len(raised.intersection(self.voters)) > len(self.voters)

    def count(self, entry: Entry) -> None:
        """Count a report as soon as it is committed, also while earlier entries wait."""
        command_index, server_id, has_raised = _decode(entry)
        self._has_counted = True
        self._of(command_index)[not has_raised].add(server_id)
        if server_id == self._server_id:
            self._unreported.pop(command_index, None)

    def report(self, command_index: int, *, has_raised: bool) -> None:
        """Tell the other servers what a command has done here."""
        if has_raised:
            self._remember(command_index)
        outcome = self._of(command_index)[not has_raised]
        if self._server_id not in outcome:
            outcome.add(self._server_id)
            self._unreported[command_index] = has_raised
            # Later, because after a restart the report may be one of the next entries.
            self._call_later(0, lambda: self._send(command_index))

    def send_all(self) -> None:
        """Report again what could not be reported so far, because all servers understand it now."""
        for command_index in self._unreported:
            self._call_later(0, partial(self._send, command_index))

    def have_raised(self, command_index: int) -> bool | None:
        """Return what a majority of the voters has done; None while that is unknown."""
        if self.has_failed_before(command_index):
            return True
        raised, applied = self._of(command_index)
        majority = len(self.voters) // 2 + 1
        if len(raised.intersection(self.voters)) >= majority:
            return True
        if len(applied.intersection(self.voters)) > len(self.voters) - majority:
            return False
        return None

    def compare(self, entry: Entry, first_index: int) -> str:
        """Compare a report with this server, which has applied the command meanwhile.

        Returns why this server must end, or "". Its state began with a snapshot before
        `first_index`, so it knows nothing about earlier commands.
        """
        command_index, _, has_raised = _decode(entry)
        if command_index in self._raised or command_index < max(first_index, self._forgotten + 1):
            self._reports.pop(command_index, None)
            return ""
        if not has_raised:
            return ""
        self.report(command_index, has_raised=False)
        if self.have_raised(command_index):
            return (
                f"command {command_index} raised an exception on most servers, but not on this"
                " one, perhaps because it runs another program. Restart this server, after which"
                " the command has no effect here either, although its caller may have received a"
                " result"
            )
        return ""

    def close(self) -> None:
        """Send no more reports."""
        self._unreported.clear()

    def _remember(self, command_index: int) -> None:
        self._raised[command_index] = None
        if len(self._raised) > _MAX_RAISED:
            self._forgotten = next(iter(self._raised))
            del self._raised[self._forgotten]

    def _of(self, command_index: int) -> tuple[set[int], set[int]]:
        return self._reports.setdefault(command_index, (set(), set()))

    def _send(self, command_index: int) -> None:
        has_raised = self._unreported.get(command_index)
        if has_raised is None:
            return
        # Also if nobody else has a vote, because a server that is added later needs the report.
        if self._server_id in self.voters:
            self._propose(REPORT_KEY + pack((command_index, self._server_id, has_raised)))
        self._call_later(_RETRY_SECONDS, lambda: self._send(command_index))


def _decode(entry: Entry) -> tuple[int, int, bool]:
    return cast("tuple[int, int, bool]", unpack(entry.data[len(REPORT_KEY) :]))
