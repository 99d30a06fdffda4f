"""Uses the members' reports to determine which direct links between them are down."""

from collections.abc import Collection, Iterator, Sequence
from itertools import permutations
from typing import NamedTuple

from pyetcd.monitoring.report import Report


class BrokenLink(NamedTuple):
    """One direction of a link that carries no messages."""

    source: int
    target: int
    # The member that carries the messages instead, or 0 if they are lost
    relay: int = 0


def broken_links(member_ids: Collection[int], reports: Sequence[Report]) -> Iterator[BrokenLink]:
    """Yield the links that either of their ends reports as down, even if the other end is down."""
    by_id = {report.id: report for report in reports}
    for source, target in permutations(member_ids, 2):
        sender, receiver = by_id.get(source), by_id.get(target)
        if sender is not None and target in sender.relays:
            yield BrokenLink(source, target, sender.relays[target])
        elif _is_down(source, target, sender, receiver):
            yield BrokenLink(source, target)


def _is_down(source: int, target: int, sender: Report | None, receiver: Report | None) -> bool:
    if sender is not None and target in sender.one_way:
        return True
    if receiver is not None and source in receiver.one_way:
        return False
    return (sender is not None and target not in sender.reached) or (
        receiver is not None and source not in receiver.reached
    )
