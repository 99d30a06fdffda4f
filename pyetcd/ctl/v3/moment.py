"""Parses times such as "14:30" and "4 seconds ago", and resolves them to revisions."""

import re
import time
from typing import Final, NamedTuple

import click

from pyetcd.base.parsers.moment import parse_moment, seconds_ago, show_moment, show_with_offset
from pyetcd.client.errors import NotEtcd, Refused
from pyetcd.ctl.settings import Failed
from pyetcd.ctl.v3.connection import ClusterClient, bad_arguments, failure
from pyetcd.protocol.messages.history import HistoryEvent, MomentRequest, MomentResponse

EXAMPLES: Final = '14:30, "yesterday 14:30", 2026-05-01T12:00, "10 minutes ago" or a revision'
# The error message and hint to print if the server does not support `diff` or `revert`
NO_PAST: Final = ("cannot do this", "it requires a pyetcd cluster whose members all support it")
_TOLERATED_SKEW_SECONDS: Final = 5
_REVISION: Final = re.compile(r"(?:rev(?:ision)?\s+)?([1-9]\d{,17})")


class Moment(NamedTuple):
    """A point in time, given as a revision, a Unix time or a number of seconds ago."""

    revision: int = 0
    time: int = 0
    seconds_ago: int = 0


def parse(typed: str, now: float) -> Moment:
    """Parse a time or revision entered by the user. Raises Failed if it is invalid."""
    text = typed.strip().lower()
    if text == "now":
        return Moment()
    if found := _REVISION.fullmatch(text):
        return Moment(revision=int(found[1]))
    try:
        moment = parse_moment(typed, now)
    except ValueError as error:
        raise bad_arguments(f"{error}, or a revision") from None
    # Let the cluster resolve a relative time, because the cluster's clock may differ from ours.
    ago = seconds_ago(typed)
    return Moment(time=int(moment)) if ago is None else Moment(seconds_ago=round(ago))


async def find_revision(cluster: ClusterClient, typed: str, *, is_reported: bool = False) -> int:
    """Resolve a time entered by the user to a revision. Return 0 for "now".

    If `is_reported` is true, print the result on stderr. Raises Failed if the time is invalid or
    the cluster cannot resolve it.
    """
    moment = parse(typed, time.time())
    if moment.revision or moment == Moment():
        return moment.revision
    sent_at = time.time()
    try:
        found = await cluster.call(MomentRequest(moment.time, moment.seconds_ago), MomentResponse)
    except (Refused, NotEtcd) as error:
        raise not_offered(error, "does not record timestamps", "pass a revision instead") from error
    skew = found.now - min(max(found.now, sent_at), time.time())
    if moment.time and abs(skew) > _TOLERATED_SKEW_SECONDS:
        direction = "ahead of" if skew > 0 else "behind"
        warning = f"the cluster's clock is {abs(skew):.0f} seconds {direction} this machine's"
        click.echo(f"Warning: {warning}; times refer to the cluster's clock", err=True)
    if not found.first_time:
        hint = "pass a revision; timestamps begin once every member has started with 1.1 or later"
        raise failure("the cluster has no timestamps yet", hint=hint)
    if not found.revision:
        since = f"{show_time(found.first_time)}, revision {found.first_revision}"
        hint = f"pass a later time, or revision {found.first_revision}"
        if found.first_revision > 1:
            hint += "; to keep more, start all members with a higher --auto-compaction-retention"
        raise failure(f"the cluster's history starts at {since}", hint=hint)
    if is_reported:
        resolved = show_with_offset(moment.time or found.now - moment.seconds_ago)
        click.echo(f'"{typed}" is {resolved}, revision {found.revision}', err=True)
    return found.revision


def not_offered(error: Refused | NotEtcd, problem: str, hint: str) -> Failed:
    """Convert an error to Failed, using `problem` and `hint` if the server lacks the method."""
    return failure(f"the server {problem}", hint=hint) if lacks_method(error) else failure(error)


def lacks_method(error: Refused | NotEtcd) -> bool:
    """Return whether a request failed because the server does not have its method."""
    if not isinstance(error, Refused):
        return True
    # Below a path such as the web UI's, every method gets status 405.
    return error.status == 404 or (error.status == 405 and not error.hint)


def show_time(seconds: int) -> str:
    """Format a Unix time in the local time zone, or return "unknown time" for 0."""
    return show_moment(seconds) if seconds else "unknown time"


def origin_text(change: HistoryEvent) -> str:
    """Describe when a change was made and by whom."""
    if change.lease_ended:
        return f"{show_time(change.time)}, lease ended"
    return f"{show_time(change.time)}{f', {change.user}' if change.user else ''}"
