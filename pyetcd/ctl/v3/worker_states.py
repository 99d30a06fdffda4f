"""Reads what an application's workers report about its settings, for `workers` and `import`."""

import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final, NamedTuple

import click

from pyetcd.client.errors import PermissionDenied, Unavailable
from pyetcd.client.v3.settings.report import Reason, Report, Version, reports_prefix
from pyetcd.ctl.v3.arguments import encoded, selected
from pyetcd.ctl.v3.connection import ClusterClient, bad_arguments, failure
from pyetcd.ctl.v3.output import counted, quoted, text
from pyetcd.protocol.messages import rpc

_POLL_SECONDS: Final = 0.05
# How long to wait for a first report, or after a rejection for the other workers
_GRACE_SECONDS: Final = 2.0
_SHOWN_WORKERS: Final = 10


class State(StrEnum):
    CURRENT = "current"
    REJECTED = "rejected"
    BEHIND = "behind"
    UNREADABLE = "unreadable"


class Worker(NamedTuple):
    key: bytes
    # HOST:PID
    name: str
    state: State
    # The revision of the settings that it uses, or 0 if its report is unreadable
    revision: int = 0
    reason: Reason | None = None


@dataclass(frozen=True, slots=True)
class States:
    """What has become of the settings in a folder."""

    folder: bytes
    revision: int
    keys: int
    workers: list[Worker]
    # How many others were behind, and have stopped reporting during a wait
    vanished: int = 0
    # Whether some of the current workers have already moved on from `revision`
    has_later: bool = False

    def count(self, state: State) -> int:
        return sum(worker.state is state for worker in self.workers)

    @property
    def is_complete(self) -> bool:
        return 0 < self.count(State.CURRENT) == len(self.workers)

    def lines(self) -> list[str]:
        """Return a summary, followed by the workers that do not use the settings."""
        if not self.workers:
            return [
                f"no worker reports on {quoted(self.folder)}, so it is unknown whether any uses it",
                "workers report if they call settings with report=True, and may write the keys in"
                f" {quoted(_reports_folder(self.folder))}",
            ]
        using, total = self.count(State.CURRENT), len(self.workers)
        others = f"; {self.vanished} more stopped reporting" if self.vanished else ""
        later = " or a later one" if self.has_later else ""
        summary = f"{using} of {total} workers use revision {self.revision}{later}{others}"
        return [summary, *self._problems()]

    def _problems(self) -> Iterator[str]:
        groups: dict[str, list[Worker]] = {}
        for worker in self.workers:
            if worker.state is not State.CURRENT:
                groups.setdefault(_problem(worker), []).append(worker)
        for problem, workers in groups.items():
            yield f"{counted(len(workers), 'worker')} {problem}"
            for worker in workers[:_SHOWN_WORKERS]:
                used = f" still uses revision {worker.revision}" if worker.revision else ""
                yield f"  {_shown(worker.name)}{used}"
            if len(workers) > _SHOWN_WORKERS:
                yield f"  and {len(workers) - _SHOWN_WORKERS} more"


def check_folder(folder: bytes) -> None:
    """Raise Failed unless workers can report on a prefix."""
    try:
        reports_prefix(text(folder))
    except ValueError as error:
        raise bad_arguments(str(error)) from None


async def read_states(cluster: ClusterClient, folder: bytes, since: int = 0) -> States:
    """Compare the reports with the stored settings. Raises Failed without the permission.

    If `since` is given, the settings of that revision or any later one also count as current.
    """
    reports = _reports_folder(folder)
    newest = rpc.RangeRequest(*selected(folder, prefix=True), limit=1, keys_only=True)
    newest.sort_order, newest.sort_target = rpc.SortOrder.DESCEND, rpc.SortTarget.MOD
    reads = [newest, rpc.RangeRequest(*selected(reports, prefix=True))]
    try:
        request = rpc.TxnRequest(success=[*map(rpc.RequestOp, reads)])
        response = await cluster.call(request, rpc.TxnResponse)
    except PermissionDenied as error:
        hint = f"you need read access to {quoted(folder)} and {quoted(reports)}"
        raise failure(error, hint=hint) from error
    settings, listed = (part.response_range or rpc.RangeResponse() for part in response.responses)
    stored = Version(settings.kvs[0].mod_revision if settings.kvs else 0, settings.count)
    newest_revision, workers = max(stored.revision, since), []
    # The revision that each worker has received, if someone has changed the settings after it
    superseded: dict[bytes, int] = {}
    for kv in listed.kvs:
        if not kv.lease:  # No worker would ever remove it.
            continue
        name = text(kv.key.removeprefix(reports)).rsplit(":", 1)[0]
        if (report := Report.decode(kv.value)) is None:
            workers.append(Worker(kv.key, name, State.UNREADABLE))
            continue
        received, reason = report.rejected or (report.used, None)
        # A report on a later revision than its own describes the history before a restore.
        is_possible = received.revision < kv.mod_revision
        if is_possible and (received.includes(stored) or 0 < since <= received.revision):
            # After a deletion, only the workers know the revision of the last change.
            newest_revision = max(newest_revision, received.revision)
            if not received.includes(stored):
                superseded[kv.key] = received.revision
            state = State.CURRENT if reason is None else State.REJECTED
        else:
            state, reason = State.BEHIND, None
        workers.append(Worker(kv.key, name, state, report.used.revision, reason))
    revisions = {worker.key: superseded.get(worker.key, newest_revision) for worker in workers}
    accepted, rejected = (
        [revisions[worker.key] for worker in workers if worker.state is state]
        for state in (State.CURRENT, State.REJECTED)
    )
    # Name the newest revision that was rejected, or else the oldest that was accepted.
    revision = max(rejected, default=min(accepted, default=since or newest_revision))
    workers = [
        worker._replace(state=State.BEHIND)
        if worker.state is State.CURRENT and revisions[worker.key] < revision
        else worker
        for worker in workers
    ]
    has_later = max(accepted, default=0) > revision
    return States(folder, revision, stored.keys, workers, has_later=has_later)


async def wait_for_workers(
    cluster: ClusterClient, folder: bytes, since: int, timeout_seconds: float
) -> States:
    """Wait until each worker has accepted or rejected the settings, or the time is up.

    A timeout of 0 means none. Raises ClientError or TimeoutError if the last read has failed.
    """
    deadline = time.monotonic() + (timeout_seconds or float("inf"))
    grace_ends_at = time.monotonic() + _GRACE_SECONDS
    behind: dict[bytes, str] = {}
    while True:
        try:
            states = await read_states(cluster, folder, since)
        except Unavailable, TimeoutError:
            if time.monotonic() >= deadline:
                raise
        else:
            for worker in states.workers:
                if worker.state is State.BEHIND:
                    behind[worker.key] = worker.name
            has_failed = not states.workers or states.count(State.REJECTED)
            is_settled = states.workers and not states.count(State.BEHIND)
            now = time.monotonic()
            if is_settled or now >= deadline or (has_failed and now >= grace_ends_at):
                return _with_vanished(states, behind)
        await cluster.sleep(_POLL_SECONDS)


def _with_vanished(states: States, behind: dict[bytes, str]) -> States:
    """Name the workers whose reports are gone. That is no failure, as any deployment causes it."""
    vanished = sorted(behind.keys() - {worker.key for worker in states.workers})
    for key in vanished:
        problem = "has stopped reporting, so it has exited, hangs or cannot reach the cluster"
        click.echo(f"Warning: {_shown(behind[key])} {problem}", err=True)
    return replace(states, vanished=len(vanished))


def _reports_folder(folder: bytes) -> bytes:
    return encoded(reports_prefix(text(folder)))


def _shown(reported: str) -> str:
    """Escape a worker's text, so that it cannot forge lines or control the terminal."""
    return quoted(reported)[1:-1]


def _problem(worker: Worker) -> str:
    if worker.reason is None:
        is_behind = worker.state is State.BEHIND
        return "gave no confirmation" if is_behind else "sent an unreadable report"
    return f"rejected it: {_shown(worker.reason.list_fields() or worker.reason.error)}"
