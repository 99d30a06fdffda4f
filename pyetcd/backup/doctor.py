"""Examines and repairs a member's data directory.

`examine` is read-only and also works while the member is running. `repair` truncates the log at the
first damaged record and keeps the original files in a separate directory. A repaired member may
have forgotten entries that it acknowledged or a vote that it cast, so in a multi-member cluster the
report recommends replacing the member instead of repairing it.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from typing import Final, NamedTuple

# Importing these modules registers their commands with `decode`.
import pyetcd.server.apply
import pyetcd.v2.state
import pyetcd.v3.machine.state  # noqa: F401
import raft
from pyetcd.backup import release_0_1
from pyetcd.backup.live import despite_deletions, inspect_live
from pyetcd.base.system import probe, shell
from pyetcd.server.commands import BadCommand, decode
from pyetcd.server.startup.data_dir import CONFLICT, SET_ASIDE
from pyetcd.server.startup.identity import BadIdentity, Identity

_RESTORE: Final = "If there are no other members, restore a backup: pyetcdctl snapshot restore FILE"


class Level(Enum):
    FINE = "ok"
    # The member can start, but the finding deserves attention.
    NOTICE = "note"
    # The member cannot start.
    WRONG = "wrong"


@dataclass(frozen=True, slots=True)
class Finding:
    """One line of the report."""

    level: Level
    text: str
    # The suggested remedy, or "" if no action is needed.
    advice: str = ""

    def __str__(self) -> str:
        advice = "".join(f"\n       {line}" for line in self.advice.splitlines())
        return f"{self.level.value:5}  {self.text}{advice}"


class Last(NamedTuple):
    """The position of a log's last entry. As in Raft elections, greater means more up to date."""

    term: int
    # This field shadows `tuple.index`, which is never called on this type.
    index: int  # type: ignore[assignment]

    def __str__(self) -> str:
        return f"{self.index}@{self.term}"


@dataclass(slots=True)
class Report:
    findings: list[Finding] = field(default_factory=list)
    # The last log entry, or None if the log is empty or unreadable
    last: Last | None = None
    # The member's cluster ID, or 0 if it is unknown
    cluster_id: int = 0

    @property
    def is_healthy(self) -> bool:
        """Whether a member could start from this directory."""
        return all(finding.level is not Level.WRONG for finding in self.findings)

    def __str__(self) -> str:
        return "\n".join(map(str, self.findings))


class CannotRepair(Exception):
    """The repair is impossible and nothing was changed. The message is a single line."""


def examine(data_dir: Path, wal_dir: Path | None = None) -> Report:
    """Examine a data directory without changing it. Raises OSError."""
    storage = raft.StorageConfig(data_dir, wal_dir)
    try:
        if old := despite_deletions(lambda: release_0_1.read_member(storage)):
            text = "these files were written by pyetcd 0.1; the member converts them when it starts"
            findings = [Finding(Level.NOTICE, text), *_state_findings(old.recovered)]
            return _report(findings, old.recovered)
        found = despite_deletions(lambda: inspect_live(storage))
    except raft.UnrecognizedLog as error:
        advice = _options(*_replace_member(storage), _RESTORE)
        return Report([Finding(Level.WRONG, str(error), advice)])
    except (raft.RaftError, ValueError) as error:
        return Report([Finding(Level.WRONG, str(error))])
    return _report(_findings(storage, found), found.recovered)


def compare(reports: Mapping[Path, Report]) -> str:
    """Report which of a cluster's data directories has the newest log."""
    if len({report.cluster_id for report in reports.values()} - {0}) > 1:
        return "these directories belong to different clusters, so none is newer than another"
    lasts = {path: report.last for path, report in reports.items() if report.last is not None}
    if not lasts:
        return "no directory has a readable log"
    newest = max(lasts.values())
    best = [str(path) for path, last in lasts.items() if last == newest]
    others = ", or ".join(best[1:])
    text = f"choose {best[0]}: its last entry {newest} is the newest"
    if others:
        text += f"; {others} has the same"
    if unread := [str(path) for path in reports if path not in lasts]:
        text += f"; not compared, because the log is unreadable: {' '.join(unread)}"
    return text


def _report(findings: Iterable[Finding], recovered: raft.Recovered | None) -> Report:
    report = Report(list(findings))
    if recovered is not None:
        last = recovered.entries[-1] if recovered.entries else recovered.snapshot
        report.last = Last(last.term, last.index) if last is not None else None
        try:
            report.cluster_id = Identity.decode(recovered.metadata).cluster_id
        except BadIdentity:
            pass  # The findings already report this.
    return report


def repair(data_dir: Path, wal_dir: Path | None = None) -> Report:
    """Truncate a damaged log and examine the result. Raises CannotRepair or OSError."""
    storage = raft.StorageConfig(data_dir, wal_dir)
    done: list[Finding] = []
    try:
        if despite_deletions(lambda: raft.inspect_storage(storage)).segments:
            with raft.lock_storage(storage):
                damage = raft.inspect_storage(storage).damage
                if damage is not None:
                    done = _cut(storage, damage)
    except raft.DirectoryInUse as error:
        raise CannotRepair(f"{error}; stop the member first") from None
    except raft.UnknownFormat as error:
        raise CannotRepair(str(error)) from None
    found = raft.inspect_storage(storage)
    return _report([*done, *_findings(storage, found)], found.recovered)


def _cut(storage: raft.StorageConfig, damage: raft.CorruptRecord) -> list[Finding]:
    aside = _new_directory(storage.wal_path.parent / f"{storage.wal_path.name}.aside")
    try:
        kept = raft.truncate_log(storage, damage, aside)
    except raft.CorruptRecord as error:
        raise CannotRepair(
            f"{error}: the log is damaged from its first record and cannot be repaired\n"
            + _options(*_replace_member(storage), _RESTORE)
        ) from None
    names = ", ".join(path.name for path in kept)
    return [
        Finding(
            Level.NOTICE,
            f"the log now ends before {damage.path} offset {damage.offset}; the original files are"
            f" in {aside}: {names}",
            "this member has lost entries and possibly a vote, so replace it unless it is the only"
            f" member\n{_options(*_replace_member(storage, looks_intact=True))}",
        )
    ]


def _findings(storage: raft.StorageConfig, found: raft.Inspection) -> Iterator[Finding]:
    if not found.segments:
        yield _no_log(storage, found)
        return
    if found.in_use:
        yield Finding(
            Level.NOTICE,
            f"a running member uses {storage.directory}, so this report may be out of date",
        )
    if found.damage is None:
        first, last = found.segments[0], found.segments[-1]
        yield Finding(
            Level.FINE,
            f"log: {len(found.segments)} files, {first.path.name} to {last.path.name}",
        )
    for meta in found.snapshots:
        yield Finding(Level.FINE, f"snapshot: {meta.id}, members {meta.configuration}")
    # Give no advice here if the log depends on a broken snapshot; a later finding covers that case.
    advice = "nothing to do: the member ignores it, and removes it later" if found.recovered else ""
    for broken in found.broken:
        yield Finding(Level.NOTICE, f"snapshot: {broken}", advice)
    for path in found.unfinished:
        yield Finding(Level.NOTICE, f"{path} was left by a crash; the next start removes it")
    yield from _log_findings(storage, found)


def _repair_command(storage: raft.StorageConfig) -> str:
    wal = [] if storage.wal_directory is None else [f"--wal-dir={storage.wal_directory}"]
    return shell.join(["pyetcdctl", "doctor", "--repair", *wal, str(storage.directory)])


def _log_findings(storage: raft.StorageConfig, found: raft.Inspection) -> Iterator[Finding]:
    if found.torn is not None:
        path, start, stop = found.torn
        yield Finding(
            Level.NOTICE,
            f"{path}: the last record is incomplete (bytes {start} to {stop}), and the next start"
            " removes it; after a crash, that loses no acknowledged write, but after a clean stop,"
            " it means that the disk has lost data",
        )
    if found.damage is not None:
        yield Finding(
            Level.WRONG,
            f"log: {found.damage}",
            _options(
                *_replace_member(storage),
                _RESTORE,
                f"As a last resort, run {_repair_command(storage)}, which discards the log from"
                " the damaged record onwards.",
            ),
        )
    if found.contradiction is not None:
        yield Finding(
            Level.WRONG,
            f"log and snapshots: {found.contradiction}",
            _options(*_replace_member(storage), _RESTORE),
        )
    if probe.exists(conflict := storage.directory / "member" / CONFLICT) and not found.is_forked:
        yield Finding(
            Level.WRONG,
            "two clusters claim this member",
            f"start it without data, or stop the other cluster and delete {conflict}",
        )
    if found.is_forked:
        yield Finding(
            Level.WRONG,
            "the cluster has another history, so this directory may hold the only copy of"
            " acknowledged writes",
            'keep it, and see "Choose between two histories" in docs/operate/recovery.md',
        )
    if found.is_outdated:
        yield Finding(
            Level.WRONG,
            "old copy: the cluster has seen later entries of this member or its successor",
            _options(
                *_replace_member(storage),
                "If there are no other members, restore a newer backup, or start this member with"
                " --force-new-cluster.",
            ),
        )
    if found.recovered is not None:
        yield from _state_findings(found.recovered)


def _state_findings(recovered: raft.Recovered) -> Iterator[Finding]:
    try:
        identity = Identity.decode(recovered.metadata)
    except BadIdentity as error:
        yield Finding(
            Level.WRONG, f"the log has no valid member identity: {error}", "restore a backup"
        )
        return
    yield Finding(
        Level.FINE,
        f"member {identity.member_id:x} ({identity.name}) of cluster {identity.cluster_id:x}",
    )
    hard_state = recovered.hard_state
    first = recovered.snapshot.index + 1 if recovered.snapshot is not None else 1
    last = first + len(recovered.entries) - 1
    entries = f"entries {first} to {last}" if recovered.entries else "no entries"
    end = recovered.entries[-1] if recovered.entries else recovered.snapshot
    if end is not None:
        yield Finding(Level.FINE, f"last entry: {Last(end.term, end.index)} (INDEX@TERM)")
    yield Finding(
        Level.FINE,
        f"{entries} after the snapshot, known as committed up to {hard_state.commit}; voted for"
        f" {hard_state.vote:x} in term {hard_state.term}",
    )
    for entry in recovered.entries:
        if entry.kind == raft.NORMAL:
            try:
                decode(entry.data)
            except BadCommand as error:
                yield Finding(
                    Level.WRONG,
                    f"entry {entry.index} has an unknown command: {error}",
                    "if it was written by a newer version of pyetcd, install that version",
                )
                return


def _no_log(storage: raft.StorageConfig, found: raft.Inspection) -> Finding:
    if not probe.is_dir(storage.directory):
        return Finding(Level.WRONG, f"there is no directory {storage.directory}")
    text = f"there is no log in {storage.wal_path}"
    if found.snapshots or found.broken:
        return Finding(
            Level.WRONG,
            f"{text}, but there are snapshots in {storage.snapshot_path}",
            _options(
                "If the log is in another directory, use --wal-dir.",
                *_replace_member(storage),
                _RESTORE,
                "Without a backup, restore the newest snapshot: pyetcdctl snapshot restore"
                f" {storage.directory} --data-dir NEW",
            ),
        )
    return Finding(
        Level.WRONG,
        text,
        "no member has used this directory; if the log is in another one, use --wal-dir",
    )


def _replace_member(storage: raft.StorageConfig, *, looks_intact: bool = False) -> tuple[str, str]:
    """Return two sets of instructions for replacing a member: automatic and manual.

    Set `looks_intact` if the member cannot tell that its files are unusable. In that case,
    `--initial-cluster-state=auto` does not move them aside, so the operator has to.
    """
    move = f"move {storage.directory} aside"
    if not storage.wal_path.is_relative_to(storage.directory):
        move = f"move {storage.directory} and {storage.wal_path} aside"
    start = "start this member with --initial-cluster-state=auto"
    automatic = (
        f"{move} and {start}"
        if looks_intact
        else f"{start}; it moves its files to {storage.directory / SET_ASIDE} and rejoins"
    )
    return (
        f"If the cluster has other members, {automatic}.",
        f"Or replace it manually: run pyetcdctl member remove ID, {move}, run pyetcdctl member add,"
        " and start it with --initial-cluster-state=existing.",
    )


def _options(*remedies: str) -> str:
    """Return alternative remedies as a numbered list, in order of preference."""
    lines = (f"{number}. {remedy}" for number, remedy in enumerate(remedies, 1))
    return "\n".join(("Use the first option that applies:", *lines))


def _new_directory(wanted: Path) -> Path:
    number, path = 1, wanted
    while probe.exists(path):
        number += 1
        path = wanted.with_name(f"{wanted.name}.{number}")
    return path
