"""However copies of the folder are merged, a revocation covers all that was issued without it."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, replace
from datetime import UTC, datetime, timedelta
from itertools import product
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from pyetcd.deployment import InitError
from pyetcd.deployment.authority import CLIENT, KeyPair
from pyetcd.deployment.draft import Record, State
from pyetcd.deployment.history import FOUND, ISSUED, SUPPLIED, History, Origin
from pyetcd.deployment.layout import LEDGER, STATE
from pyetcd.deployment.ledger import Ledger

HOLDERS, FILES = ("clients/app", "clients/app2"), ("client.pem", "peer.pem")
CAS = [KeyPair.new_authority(name) for name in FILES]


class Fact(NamedTuple):
    """A certificate and the steps that its issuer knew of, or without a file, a revocation."""

    holder: str
    file: str = ""
    serial: int = 0
    known: frozenset[int] = frozenset()


class Copy:
    """The draft of a folder in memory, and a model of what it knows, by the number of each step."""

    def __init__(self, admin: Path) -> None:
        self.state = SimpleNamespace(identity="cluster", certificates=[], runs=[], gaps={})
        self.facts: dict[int, Fact] = {}
        self.notes: list[str] = []
        self._path, self._files = admin / LEDGER, {}
        self.read, self.write, self.note = (
            self._files.get,
            self._files.__setitem__,
            self.notes.append,
        )

    def text(self, path: Path) -> str:
        return self.read(path, b"").decode()

    def pull(self, other: Copy) -> None:
        self.write(self._path, self.read(self._path, b"") + other.read(self._path, b""))
        self.facts |= other.facts

    @contextmanager
    def command(self, listed: tuple[str, ...] = HOLDERS) -> Iterator[Ledger]:
        ledger = Ledger(self, self._path.parent)
        ledger.reconcile([ca.certificate for ca in CAS], listed)
        yield ledger
        ledger.write()

    def certificates(self, holder: str) -> dict[Fact, bool]:
        """Return whether each certificate of a holder is valid, from the oldest."""
        own = {step: fact for step, fact in sorted(self.facts.items()) if fact.holder == holder}
        revocations = {step for step in own if not own[step].file}
        return {fact: revocations <= fact.known for fact in own.values() if fact.file}


def check(copy: Copy, ledger: Ledger) -> None:
    for holder, file in product(HOLDERS, FILES):
        expected = copy.certificates(holder)
        found = {one.number: not one.revoked_at for one in ledger.records if one.holder == holder}
        assert found == {fact.serial: is_valid for fact, is_valid in expected.items()}
        assert (holder in ledger.locked_out()) == ({*expected.values()} == {False})
        valid = [fact.serial for fact in expected if expected[fact] and fact.file == file]
        assert [*ledger.current(holder, file)] == valid[-1:]


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(12))
def test_copies_agree_with_a_model(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    random, copies = Random(seed), [Copy(tmp_path), Copy(tmp_path)]
    for step in range(1, 30):
        monkeypatch.setattr("pyetcd.deployment.ledger.time", SimpleNamespace(time=step.__float__))
        (copy, other), holder = random.sample(copies, 2), random.choice(HOLDERS)
        if random.random() < 0.3:
            copy.pull(other)
        dates = {
            record: record.revoked_at for record in copy.state.certificates if record.revoked_at
        }
        with copy.command() as ledger:
            check(copy, ledger)
            if (action := random.choice([*FILES, "revoke", "revoke again"])) in FILES:
                certificate = random.choice(CAS).issue("app", [CLIENT]).certificate
                assert not ledger.knows(certificate)
                serial = ledger.add(holder, action, certificate, ISSUED).number
                assert ledger.knows(certificate)
                copy.facts[step] = Fact(holder, action, serial, frozenset(copy.facts))
            else:
                again, affected = action == "revoke again", copy.certificates(holder)
                assert len(ledger.revoke(holder.__eq__, again=again)) == len(affected)
                if any(again or is_valid for is_valid in affected.values()):
                    copy.facts[step] = Fact(holder)
            check(copy, ledger)
        assert all(record.revoked_at == date for record, date in dates.items())


@pytest.mark.slow
def test_certificate_that_is_found_again_stays_revoked_whatever_the_clock_says(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pyetcd.deployment.ledger.time", SimpleNamespace(time=float))
    place = HOLDERS[0], FILES[0]
    lost, old, new, twin = (CAS[0].issue("app", [CLIENT]).certificate for _ in range(4))
    with Copy(tmp_path).command() as ledger:
        ledger.add(*place, lost)
        ledger.revoke(bool)
        ledger.add(*place, lost)
        assert not ledger.current(*place)
        ledger.add(*place, old)
        ledger.add(*place, twin, beside=ledger.add(*place, new))
        assert ledger.current(*place).keys() == {new.serial_number, twin.serial_number}


@pytest.mark.sampled
@pytest.mark.parametrize("listed", [(), HOLDERS])
def test_certificates_that_an_earlier_release_recorded_need_a_listed_holder(
    tmp_path, listed
) -> None:
    copy = Copy(tmp_path)
    with copy.command() as ledger:
        ledger.add(HOLDERS[0], FILES[0], CAS[0].certificate)
        ledger.revoke(bool)
    copy.state.certificates += [Record(HOLDERS[0], FILES[0], serial, "", "ca") for serial in "12"]
    with copy.command(listed) as ledger:
        assert [bool(record.revoked_at) for record in ledger.records] == [True, *[not listed] * 2]
    assert bool(copy.notes) == (not listed)


@pytest.mark.sampled
@pytest.mark.parametrize("issuer", ["", "untrusted"])
@pytest.mark.parametrize("source", [FOUND, ISSUED, SUPPLIED])
def test_certificate_that_may_work_is_revoked_if_any_copy_had_it_before(
    tmp_path, issuer, source
) -> None:
    record, revocation = Record(HOLDERS[0], FILES[0], "1", "", issuer), "2026-01-01T00:00:00+00:00"
    for knew in product((set(), {revocation}), repeat=2):
        copy, history, lines = Copy(tmp_path), History(), []
        history.revocations[record.holder].add(revocation)
        for after in knew:
            history.origins[record] = Origin(source, 1, after)
            lines += history.lines()
        copy.write(tmp_path / LEDGER, "\n".join(lines).encode())
        may_work = not issuer or source == SUPPLIED
        with copy.command() as ledger:
            assert [not found.revoked_at for found in ledger.records] == [all(knew)] * may_work


@pytest.mark.slow
def test_dropping_a_ca_forgets_only_its_certificates_and_locks_out_nobody(tmp_path: Path) -> None:
    with Copy(tmp_path).command() as ledger:
        for holder, ca in zip(HOLDERS, CAS, strict=True):
            ledger.add(holder, FILES[0], ca.issue("app", [CLIENT]).certificate)
        ledger.forget([CAS[0].certificate])
        assert [record.holder for record in ledger.records] == [HOLDERS[1]]
        assert not ledger.locked_out()


@pytest.mark.sampled
def test_discarded_commit_loses_its_runs_but_no_certificate_or_revocation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pyetcd.deployment.ledger.is_in_git", lambda _: True)
    copy, ledgers = Copy(tmp_path), []
    for holder in HOLDERS:
        with copy.command() as ledger:
            ledger.add(holder, FILES[0], CAS[0].issue("app", [CLIENT]).certificate)
            ledger.revoke(holder.__eq__)
            copy.state.runs += [f"{holder} 1", f"{holder} 2"]
            copy.state.gaps |= {f"{holder} {number}": "2026-01-01" for number in (1, 2)}
        ledgers.append(copy.read(tmp_path / LEDGER))
    before, copy.state = copy.state, Copy(tmp_path).state
    copy.write(tmp_path / LEDGER, ledgers[0])
    with copy.command() as ledger:
        assert (ledger.records, ledger.locked_out()) == (before.certificates, {*HOLDERS})
    assert (copy.state.runs, copy.state.gaps) == (before.runs[:2], before.gaps)
    lines = copy.text(tmp_path / LEDGER).splitlines()
    assert len(lines) == len({*lines})


@pytest.mark.slow
def test_withdrawn_certificate_leaves_no_record(tmp_path: Path) -> None:
    copy = Copy(tmp_path)
    with copy.command() as ledger:
        kept, withdrawn = (ledger.add(HOLDERS[0], FILES[0], ca.certificate) for ca in CAS)
        ledger.withdraw(withdrawn)
    with copy.command() as ledger:
        assert ledger.records == [kept]


@pytest.mark.sampled
@pytest.mark.parametrize(
    "damage",
    [("1f", "1g"), ("client.pem", "new.pem"), ("+00:00", ""), ("revoked", "x"), ("after", "x")],
)
def test_damaged_line_is_never_skipped(tmp_path: Path, damage: tuple[str, str]) -> None:
    copy, history = Copy(tmp_path), History()
    history.origins[Record(HOLDERS[0], FILES[0], "1f", "", "")] = Origin(ISSUED, 1, set())
    history.revocations[HOLDERS[0]].add("2026-01-01T00:00:00+00:00")
    copy.write(tmp_path / LEDGER, "\n\n".join(history.lines()).replace(*damage).encode())
    with pytest.raises(InitError, match=r"line [13] is damaged"):
        Ledger(copy, tmp_path)


@pytest.mark.sampled
@pytest.mark.parametrize("identity", ["cluster", "another"])
def test_what_a_merge_by_an_earlier_release_has_dropped_is_recovered_in_order(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, identity: str
) -> None:
    """A revocation covers the certificates of all commits that do not follow it."""
    old, new = (Record(HOLDERS[0], FILES[0], serial, "", "") for serial in "12")
    revoked = replace(old, revoked_at="2026-01-01T00:00:00+00:00")
    monkeypatch.setattr("pyetcd.deployment.git.merges", lambda _: [[0, 1], [4, 2, 3]])
    states: dict[int, bytes] = {}

    def versions(path: Path, commits: list[int]) -> dict[int, bytes]:
        return {commit: states[commit] for commit in {*commits} - {4} if path.name == STATE}

    monkeypatch.setattr("pyetcd.deployment.git.versions", versions)
    for revoking, issuing in product(range(4), repeat=2):
        for commit in range(4):
            records = ([new] if commit == issuing else []) + (
                [revoked] if commit == revoking else []
            )
            states[commit] = json.dumps(asdict(State(identity, certificates=records))).encode()
        follows = issuing == revoking or issuing // 2 > revoking // 2
        with (copy := Copy(tmp_path)).command() as ledger:
            found = {record: not record.revoked_at for record in ledger.records}
        assert found == ({old: False, new: follows} if identity == "cluster" else {})
        history = History().load(copy.read(tmp_path / LEDGER), tmp_path)
        assert {record: bool(origin.after) for record, origin in history.origins.items()} == found


@pytest.mark.sampled
def test_latest_certificate_is_current_however_the_copies_have_imported_it(tmp_path: Path) -> None:
    places = [*product(HOLDERS, FILES)]
    old, new = ([Record(*place, serial, "", "") for place in places] for serial in "12")
    for order in (1, -1):
        copies = [Copy(tmp_path), Copy(tmp_path)]
        for copy, records in zip(copies, (old + new, new), strict=True):
            copy.state.certificates += records
            with copy.command():
                pass
        first, second = copies[::order]
        first.pull(second)
        with first.command() as ledger:
            assert [[*ledger.current(*place)] for place in places] == [[2]] * 4
        history = History().load(first.read(tmp_path / LEDGER), tmp_path)
        assert [history.last_generation(*place) for place in places] == [2] * 4


@pytest.mark.sampled
def test_gap_lasts_while_its_ca_is_trusted_and_a_certificate_may_be_valid(tmp_path: Path) -> None:
    today, trusted = datetime.now(UTC).date(), [CAS[0].certificate]
    for ca, ages in product(CAS, product((728, 732), repeat=2)):
        copy, name = Copy(tmp_path), ca.certificate.subject.rfc4514_string()
        lines = [json.dumps({"gap": name, "until": str(today - timedelta(age))}) for age in ages]
        copy.write(tmp_path / LEDGER, "\n".join(lines).encode())
        with copy.command() as ledger:
            assert bool(ledger.gap(trusted)) == (ca is CAS[0] and 728 in ages)


def imitate_git(monkeypatch: pytest.MonkeyPatch, *commits: dict[str, str]) -> None:
    """Give the folder a history of commits, each with the content of its files."""

    def versions(path: Path, numbers: list[int]) -> dict[int, bytes]:
        found = (number for number in numbers if path.name in commits[number])
        return {number: commits[number][path.name].encode() for number in found}

    monkeypatch.setattr("pyetcd.deployment.git.commits", lambda *_: range(len(commits)))
    monkeypatch.setattr("pyetcd.deployment.git.merges", lambda _: [])
    monkeypatch.setattr("pyetcd.deployment.git.versions", versions)


def test_revocations_that_only_reverted_commits_have_still_apply(tmp_path, monkeypatch) -> None:
    state = {STATE: json.dumps(asdict(State("cluster")))}
    lines = [json.dumps({"revoked": holder, "at": "2026-01-01T00:00:00Z"}) for holder in HOLDERS]
    copy = Copy(tmp_path)
    with copy.command() as ledger:
        for holder, ca in zip(HOLDERS, CAS, strict=True):
            ledger.add(holder, FILES[0], ca.certificate)
    imitate_git(monkeypatch, state, *(state | {LEDGER: f"damaged\n{line}"} for line in lines))
    with copy.command() as ledger:
        assert ledger.locked_out() == {*HOLDERS}


@pytest.mark.parametrize("known", HOLDERS)
def test_discarded_certificate_is_spared_only_if_it_followed_its_holders_revocation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, known: str
) -> None:
    """Release 1.6 has no ledger, so only the state in its commit shows what it knew."""
    time = "2026-01-01T00:00:00+00:00"
    new, old = Record(HOLDERS[0], FILES[0], "2", "", ""), Record(known, FILES[0], "1", "", "", time)
    imitate_git(monkeypatch, {STATE: json.dumps(asdict(State("cluster", certificates=[new, old])))})
    copy = Copy(tmp_path)
    lines = [json.dumps({"revoked": holder, "at": time}) for holder in HOLDERS]
    copy.write(tmp_path / LEDGER, "\n".join(lines).encode())
    with copy.command() as ledger:
        is_valid = {record: not record.revoked_at for record in ledger.records}
    assert is_valid == {old: False, new: known == new.holder}


def test_revocation_that_was_reverted_before_there_was_a_ledger_stays_undone(tmp_path, monkeypatch):
    """Otherwise, an upgrade could lock out a client whose revocation was a mistake."""
    record = Record(HOLDERS[0], FILES[0], "1", "", "", "2026-01-01T00:00:00+00:00")
    imitate_git(monkeypatch, {STATE: json.dumps(asdict(State("cluster", certificates=[record])))})
    with Copy(tmp_path).command() as ledger:
        assert [(each.serial, each.revoked_at) for each in ledger.records] == [("1", "")]
