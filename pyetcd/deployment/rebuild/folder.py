"""Writes the administrator's folder from the machines' readings, or updates an old one."""

from collections.abc import Callable
from contextlib import closing
from datetime import UTC, datetime
from itertools import count
from pathlib import Path

from pyetcd.base.system import probe
from pyetcd.base.system.logs import one_line
from pyetcd.client import client_folder
from pyetcd.deployment import InitError
from pyetcd.deployment.apply.cluster import Cluster
from pyetcd.deployment.apply.outdated import custom_unit
from pyetcd.deployment.authority import Certificates, is_supplied, serial_of, trusts
from pyetcd.deployment.balancers import read_balancers
from pyetcd.deployment.draft import Draft
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.layout import (
    BALANCER_LIST,
    BUNDLES,
    CERTIFICATES,
    CLIENT_LIST,
    CRL,
    GENERATED_SETTINGS,
    GITIGNORE,
    PENDING_GRANTS,
    PENDING_PASSWORD,
    ROOT_PASSWORD,
    SETTINGS,
    UNIT,
    admin_folder,
    key_file,
    name_in,
)
from pyetcd.deployment.rebuild.agreement import choose_readings
from pyetcd.deployment.rebuild.keys import write_authorities
from pyetcd.deployment.rebuild.program import write_program
from pyetcd.deployment.rebuild.reading import Reader, Reading
from pyetcd.deployment.rebuild.variables import write_settings
from pyetcd.deployment.revocation import read_entries
from pyetcd.protocol.majority import is_majority


def rebuild(
    path: Path, address: str, preferred: str | None, say: Callable[[str], None]
) -> ClusterFolder:
    """Return the unsaved folder of the cluster at `address`. Raises InitError or OSError."""
    draft = Draft(path)
    if not probe.exists(admin_folder(path)):
        if probe.exists(path) and any(path.iterdir()):
            raise InitError(
                f"{path} has no administrator's folder, but is not empty; choose another --dir"
            )
        draft.write(path / GITIGNORE, b"*\n")
    with closing(Reader(address, say)) as reader:
        readings = choose_readings(reader.read_all(), preferred)
        if draft.state.identity not in ("", readings[0].identity):
            raise InitError(
                f"{path} belongs to another cluster than {address}; choose another --dir"
            )
        folder = _write(path, draft, readings)
        write_program(folder, reader, readings)
        _compare_with_cluster(folder, reader.connect(readings[0]), readings)
    if reader.login:
        draft.note(f"For pyetcd apply, set the user {reader.login[:-1]} in ~/.ssh/config.")
    _keep_originals(folder)
    return folder


def _write(path: Path, draft: Draft, readings: list[Reading]) -> ClusterFolder:
    admin, first, state = admin_folder(path), readings[0], draft.state
    state.identity, state.has_served = first.identity, True
    draft.write(admin / CLIENT_LIST, draft.read(admin / CLIENT_LIST) or b"")
    dropped = write_authorities(draft, admin, readings)
    if draft.read(admin / ROOT_PASSWORD) != first.installed.files[ROOT_PASSWORD]:
        draft.write(admin / PENDING_PASSWORD, None)
    draft.generate(admin / ROOT_PASSWORD, first.installed.files[ROOT_PASSWORD])
    write_settings(draft, admin, readings)
    own = admin / client_folder.CERTIFICATE
    is_trusted = trusts(first.installed.files[client_folder.CA], draft.read(own) or b"")
    if not is_trusted or not draft.read(key_file(own)):
        for file in (own, key_file(own)):
            draft.generate(file, None)
    folder = ClusterFolder(path, draft)
    _write_runs(folder, readings)
    _write_balancers(folder, readings)
    _write_revocations(folder, readings)
    _review_clients(folder, dropped)
    for reading in readings:
        _write_member(folder, reading)
    folder.credentials.ledger.forget(dropped)
    folder.unread = [*{*first.members} - {reading.machine for reading in readings}]
    for machine in folder.unread:
        draft.note(
            f"Once {machine.name} is back, pyetcd apply reads its settings. If its machine is"
            f" lost, run pyetcd init remove {machine.name}."
        )
    folder.generate()
    folder.settings.check(is_lenient=True)
    return folder


def _write_runs(folder: ClusterFolder, readings: list[Reading]) -> None:
    """Make the folder current, and drop the tasks that a later copy may have done and undone."""
    state = folder.state
    missed = {reading.installed.text("last-run") for reading in readings} - {"", *state.runs}
    if missed:
        state.runs += sorted(missed)
        state.machines, state.is_restoring = [], False
        folder.credentials.record_gap()
        if users := ", ".join(folder.client_list.pending_grants):
            folder.draft.write(folder.admin / PENDING_GRANTS, None)
            folder.draft.note(
                f"The pending grants for {users} are dropped, since they may have been withdrawn."
            )
    folder.remember(folder.machines)


def _write_balancers(folder: ClusterFolder, readings: list[Reading]) -> None:
    lists = [reading.balancers for reading in readings if reading.balancers is not None]
    if lists and lists[0] != [*map(str, read_balancers(folder.draft, folder.admin))]:
        lines = "".join(f"{host}\n" for host in lists[0])
        folder.draft.write(folder.admin / BALANCER_LIST, lines.encode() or None)


def _write_member(folder: ClusterFolder, reading: Reading) -> None:
    """Replace a member's folder with the files that only its machine has."""
    draft, installed, own = folder.draft, reading.installed, folder.path / reading.machine.name
    for name in (SETTINGS, GENERATED_SETTINGS, ROOT_PASSWORD, UNIT, *BUNDLES):
        draft.generate(own / name, None)
    folder.settings.accept(reading.variables)
    for name, pair in reading.pairs.items():
        crl = folder.credentials.lists[CERTIFICATES[name]]
        is_kept = is_supplied(pair.certificate, [*pair.issuers])
        if is_kept and (
            pair.expiry < datetime.now(UTC)
            or serial_of(pair.certificate) in crl.entries
            or not pair.is_trusted_by(crl.authority.trusted)
        ):
            is_kept = False
            draft.note(
                f"Warning: the {name} that someone has supplied for {own.name} is no longer valid."
                f" Unless you put another one in {own}, the cluster's CA issues its replacement."
            )
        # A file that is not recorded as generated is never renewed.
        write = draft.write if is_kept else draft.generate
        for path in (own / name, key_file(own / name)):
            write(path, installed.files[path.name])
    # Replacing a customized unit would lose it, and replacing an earlier one needs a restart.
    if unit := custom_unit(installed):
        draft.write(own / UNIT, unit)


def _write_revocations(folder: ClusterFolder, readings: list[Reading]) -> None:
    """Revoke all that any machine or the old folder has revoked, and record the certificates."""
    credentials, ledger = folder.credentials, folder.credentials.ledger
    applied: set[int] = set()
    for name, crl in credentials.lists.items():
        copies = [*filter(None, (reading.installed.files.get(name) for reading in readings))]
        entries = {serial: at for copy in copies for serial, at in read_entries(copy).items()}
        applied |= entries.keys()
        folder.draft.generate(crl.path, crl.signed(entries | crl.entries, copies))
    folder.drop_rejected_clients()
    unapplied = {
        record.holder
        for record in ledger.records
        if record.revoked_at and record.number not in applied
    }
    for reading in readings:
        holder = str(reading.machine)
        new = {
            name: pair for name, pair in reading.pairs.items() if not ledger.knows(pair.certificate)
        }
        for name, pair in new.items():
            ledger.add(holder, name, pair.certificate)
        if new and holder in unapplied:  # The copy that issued these did not know of that.
            ledger.revoke(holder.__eq__)


def _review_clients(folder: ClusterFolder, dropped: Certificates) -> None:
    """Warn of revocations after a missed rotation, which cover none of this copy's certificates."""
    known = {record.number for record in folder.credentials.ledger.records}
    unknown = folder.credentials.lists[CRL].entries.keys() - known
    if dropped and unknown and (names := ", ".join(folder.client_list.users)):
        folder.draft.note(
            "Warning: the machines have revoked certificates that this copy never had, so some of"
            f" its clients may have been locked out: {names}. A new folder would let them back in,"
            " so run pyetcd init revoke NAME for each one that should stay out."
        )


def _compare_with_cluster(folder: ClusterFolder, cluster: Cluster, readings: list[Reading]) -> None:
    """Point out the members and users that the machines' files do not show."""
    view = cluster.view()
    names = sorted(member.name or "(unstarted)" for member in view.members)
    if not view.is_serving:
        folder.draft.note("Warning: the cluster has no reachable quorum, so its users are unknown.")
    elif not is_majority(len(readings), len(view.voters)):
        raise InitError(
            f"the cluster's members are {one_line(', '.join(names))}, but the settings of"
            f" {readings[0].machine.name} lead to no majority of them; use another member"
        )
    elif names != sorted(machine.name for machine in folder.machines):
        folder.draft.note(
            f"Warning: the cluster's members are {one_line(', '.join(names))}, unlike in the"
            " machines' settings. Check the plan of pyetcd apply before you accept it."
        )
    if users := sorted({*cluster.users(view)} - {"root", *folder.client_list.users}):
        folder.draft.note(
            f"These users have no client folder here: {one_line(', '.join(users))}. Any"
            " certificates that they have keep working until you rotate the CAs."
        )


def _keep_originals(folder: ClusterFolder) -> None:
    """Copy the replaced files, which may hold unapplied edits or the only copy of a key."""
    draft = folder.draft
    if originals := draft.originals():
        places = (folder.path / f"before-rebuild-{number}" for number in count(1))
        place = next(place for place in places if not probe.exists(place))
        draft.write(place / GITIGNORE, b"*\n")
        for path, content in originals.items():
            draft.write(place / name_in(folder.path, path), content)
        draft.note(f"The files that were replaced, including any unapplied edits, are in {place}.")
