"""The record of all certificates that members, clients and the administrator have ever had.

A holder is named like its folder: `admin` or `clients/app`. For a member it is NAME=HOST, because
the certificates that it had on another machine are not its own.

A revocation applies to a holder. It covers every certificate that was issued without knowing of it,
including those that arrive from another copy of the folder later.
"""

import time
from collections.abc import Callable, Container
from contextlib import suppress
from datetime import UTC, date, datetime
from pathlib import Path

from cryptography import x509

from pyetcd.deployment import InitError
from pyetcd.deployment.authority import (
    LIFETIME,
    Certificates,
    issuer_id,
    key_id,
    serial_of,
)
from pyetcd.deployment.committed import read_committed
from pyetcd.deployment.draft import Draft, Record
from pyetcd.deployment.git import is_in_git
from pyetcd.deployment.history import FOUND, ISSUED, SUPPLIED, History, Origin
from pyetcd.deployment.layout import LEDGER, LOCAL_LEDGER


class Ledger:
    """Reads and changes the records of a cluster. Methods raise InitError or OSError."""

    def __init__(self, draft: Draft, admin: Path) -> None:
        self._draft = draft
        self._state = draft.state
        self._path = admin / LEDGER
        self._local = admin / LOCAL_LEDGER
        self._history = History().load(draft.read(self._local) or b"", self._local)
        self.committed = read_committed(admin, draft.state.identity)
        for line in self.committed.lines:
            with suppress(InitError):  # Nobody can repair a line in an old commit.
                self._history.load(line, self._path)
        # A folder that has lost a run's commit is outdated, and `pyetcd apply` must notice that.
        self._history.runs.clear()
        self._history.load(draft.read(self._path) or b"", self._path)
        self.records = draft.state.certificates

    def reconcile(self, trusted: Certificates, listed: Container[str]) -> None:
        """Complete the state with what other copies have done, given the current holders."""
        history, state = self._history, self._state
        for record in history.import_states(state, self._path.parent):
            # A rebase hides what an old state file knew, but only a listed holder was readmitted.
            if record.holder not in listed:
                history.origins[record].after.clear()
        for former in self.committed.states:
            history.import_discarded(former)
        state.runs, state.gaps = [*history.runs], dict(history.gaps)
        issuers = {"", *(key_id(authority).hex() for authority in trusted)}
        usable = [
            record
            for record, origin in history.origins.items()
            # A supplied certificate may be from an intermediate CA that no bundle has.
            if record.issuer in issuers or origin.source == SUPPLIED
        ]
        self.records[:] = dict.fromkeys([*self.records, *usable])
        for record in self.records:
            missed = history.revocations[record.holder] - history.origins[record].after
            if missed and not record.revoked_at:
                record.revoked_at = min(missed)
                self._draft.note(
                    f"After a merge or a revert, the revocation of {record.holder} covers further"
                    " certificates. They work until the members get the new revocation lists from"
                    " pyetcd apply, or if they run with pyetcd start, from any pyetcd init command"
                    " except list."
                )

    def write(self) -> None:
        """Append the new facts to the file."""
        self._history.include(self._state)
        text = self._draft.text(self._path)
        known = {*text.splitlines()}
        added = "".join(f"{line}\n" for line in self._history.lines() if line not in known)
        self._draft.write(self._path, (text + added).encode())
        if is_in_git(self._path.parent):
            self._draft.write(self._local, self._draft.read(self._path))

    def knows(self, certificate: x509.Certificate) -> bool:
        return serial_of(certificate) in (record.number for record in self.records)

    def has_issued(self, record: Record) -> bool:
        """Return whether a certificate is known to come from some copy of this folder."""
        return self._history.origins[record].source == ISSUED

    def current(self, holder: str, file: str) -> dict[int, Record]:
        """Return the unrevoked certificates since a holder's last renewal, by serial number."""
        generations = {
            record: self._history.origins[record].generation
            for record in self.records
            if record.holder == holder and record.file == file and not record.revoked_at
        }
        last = max(generations.values(), default=0)
        return {record.number: record for record in generations if generations[record] == last}

    def locked_out(self) -> set[str]:
        """Return the holders that have been revoked, and have not got a certificate since."""
        revocations = self._history.revocations
        admitted = {
            record.holder
            for record, origin in self._history.origins.items()
            if revocations[record.holder] <= origin.after
        }
        return {holder for holder, times in revocations.items() if times} - admitted

    def add(
        self,
        holder: str,
        file: str,
        certificate: x509.Certificate,
        source: str = FOUND,
        beside: Record | None = None,
    ) -> Record:
        """Record a new certificate, which supersedes the others, unless it is `beside` one."""
        expiry = f"{certificate.not_valid_after_utc:%Y-%m-%d}"
        serial, issuer = f"{serial_of(certificate):x}", issuer_id(certificate).hex()
        record, history = Record(holder, file, serial, expiry, issuer), self._history
        if record in self.records:
            return record
        if beside:
            generation = history.origins[beside].generation
            self.records.insert(self.records.index(beside), record)
        else:
            # The time lets a renewal supersede earlier ones that this copy has not pulled yet.
            generation = max(history.last_generation(holder, file) + 1, int(time.time()))
            self.records.append(record)
        history.origins.setdefault(
            record, Origin(source, generation, {*history.revocations[holder]})
        )
        return record

    def withdraw(self, record: Record) -> None:
        """Undo `add` for a certificate that has not been saved."""
        self.records.remove(record)
        del self._history.origins[record]

    def revoke(self, is_affected: Callable[[str], bool], *, again: bool = False) -> list[Record]:
        """Mark the certificates of some holders for revocation, and return all of them.

        `again` also revokes a holder that is locked out, since another copy may have readmitted it.
        """
        records = [record for record in self.records if is_affected(record.holder)]
        now = datetime.now(UTC).isoformat()
        for record in records:
            if again or not record.revoked_at:
                self._history.revocations[record.holder].add(now)
            record.revoked_at = record.revoked_at or now
        return records

    def forget(self, issuers: Certificates) -> None:
        """Stop listing the records of CAs that are no longer trusted."""
        keys = {key_id(issuer).hex() for issuer in issuers}
        self.records[:] = [record for record in self.records if record.issuer not in keys]

    def record_gap(self, issuers: Certificates) -> None:
        """Remember that these CAs may have issued certificates until now that are not recorded."""
        for issuer in issuers:
            self._state.gaps[issuer.subject.rfc4514_string()] = f"{datetime.now(UTC):%Y-%m-%d}"

    def gap(self, trusted: Certificates) -> date | None:
        """Return the last day of an unrecorded certificate that may still work, if there is one."""
        names = {certificate.subject.rfc4514_string() for certificate in trusted}
        days = [date.fromisoformat(day) for name, day in self._state.gaps.items() if name in names]
        return max(days) if days and max(days) + LIFETIME >= datetime.now(UTC).date() else None
