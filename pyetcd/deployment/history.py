"""The facts that no merge of the administrator's folder may lose, and the file that holds them.

The file has one JSON object per line. Lines are only ever added, and their order does not matter,
so git merges two versions by keeping the lines of both.

The state file repeats these facts, and is the only record in old folders and commits. What it adds
is imported, also from the parents of each merge, in case someone has kept only one side.
"""

import json
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path
from typing import Final, Self

from pyetcd.deployment import InitError, git, settings
from pyetcd.deployment.draft import Record, State, parse_state
from pyetcd.deployment.layout import CERTIFICATES, LEDGER, STATE

# Where a certificate comes from. The last means that this is unknown.
ISSUED: Final = "issued"
SUPPLIED: Final = "supplied"
FOUND: Final = "found"


@dataclass
class Origin:
    """The circumstances in which a certificate was recorded."""

    source: str
    # Grows with each renewal. A copy that only lacks a key issues one of the same generation.
    generation: int
    # The holder's revocations that the copy knew of. Any other one covers this certificate.
    after: set[str]


class History:
    """What all copies of the folder have done, as far as this one knows."""

    def __init__(self) -> None:
        self.origins: dict[Record, Origin] = {}
        # The times of each holder's revocations. They are only identifiers, so clocks may be wrong.
        self.revocations: defaultdict[str, set[str]] = defaultdict(set)
        # As in `State`
        self.runs: dict[str, None] = {}
        self.gaps: dict[str, str] = {}

    def load(self, content: bytes, path: Path) -> Self:
        """Add the facts in a file. Raises InitError if a line is invalid."""
        for number, line in enumerate(settings.decode(content, path).splitlines(), 1):
            try:
                if line.strip():
                    self._add(json.loads(line))
            except TypeError, ValueError:
                raise InitError(
                    f"{path}, line {number} is damaged, or from a newer pyetcd; restore that line"
                    " from git or your backup, or upgrade pyetcd on this machine"
                ) from None
        return self

    def lines(self) -> Iterator[str]:
        for record, origin in self.origins.items():
            fields = [record.holder, record.file, record.serial, record.expiry, record.issuer]
            yield json.dumps({"certificate": fields, **vars(origin), "after": sorted(origin.after)})
        for holder, times in self.revocations.items():
            yield from (json.dumps({"revoked": holder, "at": time}) for time in sorted(times))
        yield from (json.dumps({"run": run}) for run in self.runs)
        yield from (json.dumps({"gap": name, "until": day}) for name, day in self.gaps.items())

    def last_generation(self, holder: str, file: str) -> int:
        generations = (
            origin.generation
            for record, origin in self.origins.items()
            if record.holder == holder and record.file == file
        )
        return max(generations, default=0)

    def include(self, state: State) -> None:
        """Add a state's revocations, runs and gaps."""
        for record in state.certificates:
            if record.revoked_at:
                self.revocations[record.holder].add(record.revoked_at)
        self.runs |= dict.fromkeys(state.runs)
        for name, day in state.gaps.items():
            self._add_gap(name, day)

    def import_states(self, current: State, admin: Path) -> list[Record]:
        """Add what only the state file has or had, and return the certificates among it."""
        count, merged = len(self.origins), History()
        for sides in (*_merged_versions(admin, current.identity), [(current, self)]):
            for state, known in sides:
                known.include(state)
                self.include(state)
                for record in state.certificates:
                    if record not in self.origins:
                        holder = record.holder
                        after = known.revocations[holder] | merged.revocations[holder]
                        generation = self.last_generation(holder, record.file) + 1
                        origin = Origin(FOUND, generation, after - {record.revoked_at})
                        self.origins[replace(record)] = origin
            for state, _ in sides:
                merged.include(state)
        return [*self.origins][count:]

    def import_discarded(self, state: State) -> None:
        """Add the certificates of a former state, without making any of them the current one."""
        for record in state.certificates:
            if record not in self.origins:
                own = (other for other in state.certificates if other.holder == record.holder)
                after = {other.revoked_at for other in own} - {"", record.revoked_at}
                self.origins[replace(record, revoked_at="")] = Origin(FOUND, 0, after)

    def _add(self, fact: object) -> None:
        match fact:
            case {
                "certificate": [str(), str(file), str(serial), str(), str()] as fields,
                "source": str(source),
                "generation": int(generation),
                "after": list(after),
            } if file in CERTIFICATES:
                int(serial, 16)
                # Two copies may have imported the same certificate.
                new = Origin(source, generation, {*after})
                origin = self.origins.setdefault(Record(*fields), new)
                origin.generation = max(origin.generation, generation)
                origin.after &= new.after
            case {"revoked": str(holder), "at": str(time)} if datetime.fromisoformat(time).tzinfo:
                self.revocations[holder].add(time)
            case {"run": str(run)}:
                self.runs[run] = None
            case {"gap": str(name), "until": str(day)}:
                self._add_gap(name, day)
            case _:
                raise ValueError(fact)

    def _add_gap(self, name: str, day: str) -> None:
        self.gaps[name] = max(day, self.gaps.get(name, day))


def _merged_versions(admin: Path, identity: str) -> Iterator[list[tuple[State, History]]]:
    """Yield the sides of each merge of this cluster's folder."""
    try:
        merges = git.merges(admin / STATE)
        revisions = [revision for parents in merges for revision in parents]
        states, ledgers = (git.versions(admin / name, revisions) for name in (STATE, LEDGER))
    except git.GitError:
        return  # `read_committed` reports it.
    for parents in merges:
        sides = []
        for parent in parents:
            with suppress(InitError):  # A commit may lack the state, or have conflict markers.
                state = parse_state(states.get(parent, b""), admin / STATE)
                if state.identity == identity:
                    sides.append((state, History().load(ledgers.get(parent, b""), admin / LEDGER)))
        yield sides
