"""Checks that what a program knows from a watch, `observe` or `mapping` is true and recent."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

from raft.sim import Stuck, Unsafe
from scripts.sim.coordination.machine import ClientMachine
from scripts.sim.coordination.record import Record

# How long a view may lag while some member is usable. That is enough to leave a hung member, which
# takes ten seconds, and to try two more of them.
_MOST_SECONDS: Final = 22.0


@dataclass(slots=True, eq=False)
class View:
    """What a program believes about some keys."""

    machine: ClientMachine
    description: str
    # Returns the belief, and what it should be at a given revision.
    read: Callable[[], object]
    truth_at: Callable[[int], object]
    # The latest revision at which the belief is known to be true
    revision: int = 0
    opened_at: float = 0.0


class Views:
    def __init__(self, record: Record) -> None:
        self._record = record
        self._views: list[View] = []

    @contextmanager
    def current(self, view: View) -> Iterator[None]:
        """Require a view to keep up throughout a `with` block."""
        view.opened_at = view.machine.time()
        self._views.append(view)
        try:
            yield
        finally:
            self._views.remove(view)

    def is_behind(self, view: View) -> bool:
        """Return whether a view is outdated. Raises Unsafe if it was never true."""
        belief = view.read()
        for revision in range(self._record.revision, 0, -1):
            if view.truth_at(revision) == belief:
                view.revision = revision
                return revision < self._record.revision
        raise Unsafe(f"{view.description} of {view.machine.name} shows {belief}, which never was")

    def check(self) -> None:
        """Raise Stuck if a view has lagged for too long."""
        for view in self._views:
            # The first test avoids most comparisons, which are slow.
            if self._is_overdue(view) and self.is_behind(view) and self._is_overdue(view):
                missed = view.revision + 1
                raise Stuck(
                    f"{view.description} of {view.machine.name} lacks revision {missed} from"
                    f" {self._record.times[missed]:.3f}, although a member was usable for"
                    f" {_MOST_SECONDS:g} s"
                )

    def _is_overdue(self, view: View) -> bool:
        missed_at = self._record.times.get(view.revision + 1, view.machine.time())
        since = max(missed_at, view.opened_at, view.machine.blinded_at)
        return view.machine.availability.seconds_of_any(since) > _MOST_SECONDS
