"""Keeps an old copy of the administrator's folder from undoing what a later one has applied."""

import json
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from importlib.resources import files

from cryptography.hazmat.primitives.hashes import SHA256

from pyetcd.deployment import InitError, settings
from pyetcd.deployment.apply.changes import SETTINGS_PATH
from pyetcd.deployment.apply.desired import CREDENTIALS, PROGRAM, UNIT_PATH, Desired
from pyetcd.deployment.apply.remote import Installed
from pyetcd.deployment.authority import (
    as_bundle,
    created_at,
    describe_subjects,
    first_certificate,
    hosts_of,
    is_generated_authority,
    is_supplied,
    read_authorities,
    trusts,
)
from pyetcd.deployment.draft import digest
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.git import is_in_git
from pyetcd.deployment.layout import BUNDLES, CRL, GENERATED_SETTINGS, PEER_CRL, ROOT_PASSWORD, UNIT
from pyetcd.deployment.machines import Machine
from pyetcd.deployment.revocation import read_entries
from pyetcd.protocol.majority import is_majority


def require_current(
    folder: ClusterFolder,
    members: list[Desired],
    found: Mapping[Machine, Installed],
    *,
    takes_over: bool,
) -> None:
    """Raise InitError if the folder is older than the machines, unless it can safely take over."""
    runs = {machine: installed.text("last-run") for machine, installed in found.items()}
    unknown = {machine: run for machine, run in runs.items() if run not in ("", *folder.state.runs)}
    current = [machine for machine in folder.machines if runs.get(machine) in folder.state.runs]
    # Every run reaches a majority, so a machine that a rebuild has missed is then only behind.
    behind = folder.unread if is_majority(len(current), len(folder.machines)) else []
    newer = [machine for machine in unknown if machine not in behind]
    admin = folder.admin.resolve()
    if newer and not takes_over:
        pull = "once that copy has been pushed, run git pull and try again"
        raise InitError(
            f"{admin} is outdated, because another copy of it has changed {newer[0].name} since;"
            f" {pull if is_in_git(admin) else 'use that copy'}. If that copy is lost,"
            f" {_advise(newer[0])}\nWithout that, --take-over works only if it undoes no change."
        )
    is_uninstalled = not any("ca.pem" in installed.files for installed in found.values())
    for desired in members:
        installed = found.get(desired.machine, Installed())
        if is_uninstalled and (losses := [*_undone_trust(desired, installed)]):
            heading = f"{admin} is older than the data of {desired.machine.name}. It would:"
            raise InitError(
                "\n  ".join([heading, *losses]) + "\nUse the latest copy of the folder. If that is"
                " lost, prepare a new one with pyetcd init, for the same names and hosts."
            )
        losses = [*_retired_authorities(desired, installed)]
        if desired.machine in (*newer, *folder.unread):
            losses += _only_copies(folder, desired, installed)
        if desired.machine in newer:
            losses += _undone_credentials(folder, desired, installed)
            losses += _undone_settings(folder, desired, installed)
        if losses:
            heading = f"{admin} is outdated. On {desired.machine.name}, it would:"
            lines = "\n  ".join([heading, *dict.fromkeys(losses)])
            raise InitError(f"{lines}\nTo keep what the machines have, {_advise(desired.machine)}")
    folder.state.runs += dict.fromkeys(unknown.values())
    if newer:
        folder.credentials.record_gap()


def custom_unit(installed: Installed) -> bytes | None:
    """Return the unit that a folder has installed, unless it is this release's standard one."""
    unit = installed.files.get(UNIT)
    standard = files("pyetcd.deployment").joinpath(UNIT).read_bytes()
    return None if unit == standard or installed.is_edited(UNIT_PATH) else unit


def _advise(machine: Machine) -> str:
    return f"update this folder with: pyetcd init rebuild-folder {machine.host}"


def _retired_authorities(desired: Desired, installed: Installed) -> Iterator[str]:
    """Notice a return to an earlier CA, even if no run is recorded or the rest is current."""
    for name, (certificate, *_) in BUNDLES.items():
        versions = installed.versions(CREDENTIALS[name][0])
        bundle, wanted = installed.files.get(name, b""), desired.files[name]
        earlier = versions[: versions.index(digest(bundle))] if digest(bundle) in versions else []
        for key, ca in read_authorities(wanted).items():
            alone = as_bundle([ca])
            if is_generated_authority(ca):
                is_earlier = digest(wanted) in earlier or digest(alone) in earlier
            else:  # The user may well add a CA again that has only issued clients' certificates.
                is_earlier = digest(wanted) in earlier and trusts(alone, desired.files[certificate])
            if is_earlier and key not in read_authorities(bundle):
                yield f"trust {describe_subjects([ca])}, which the member rejects"


def _undone_trust(desired: Desired, installed: Installed) -> Iterator[str]:
    """Compare the folder with the member's own record of its CAs; see `pyetcd/audit/trust.py`."""
    try:
        seconds, _, content = installed.text("trust").partition("\n")
        changed_at = datetime.fromtimestamp(int(seconds), UTC)
        record = {kind: {*entries} for kind, entries in json.loads(content).items()}
    except ValueError, TypeError, AttributeError:
        return
    for port, bundle, crl in ("client", "ca.pem", CRL), ("peer", "peer-ca.pem", PEER_CRL):
        trusted = record.get(f"{port} fingerprint", set())
        wanted = {
            ca.fingerprint(SHA256()).hex(): ca
            for ca in read_authorities(desired.files[bundle]).values()
        }
        # A later CA comes from a rotation since then, or from a new folder.
        if trusted and (
            retired := [
                ca
                for fingerprint, ca in wanted.items()
                if fingerprint not in trusted
                if is_generated_authority(ca) and created_at(ca) <= changed_at
            ]
        ):
            yield f"trust {describe_subjects(retired)}, which the member rejects"
        entries = read_entries(desired.files[crl]) if desired.files[crl] else {}
        listed = {f"{serial:x}" for serial in entries}
        if trusted & wanted.keys() and (lost := record.get(f"{port} serial", set()) - listed):
            yield f"accept revoked {port} certificates, such as the serial number {min(lost)!a}"


def _only_copies(folder: ClusterFolder, desired: Desired, installed: Installed) -> Iterator[str]:
    """Notice files on a machine that this folder has never had, and cannot generate again."""
    for name, certificates in BUNDLES.items():
        authorities = [*read_authorities(installed.files.get(name)).values()]
        for file in certificates:
            old = first_certificate(installed.files.get(file))
            if old and is_supplied(old, authorities) and not folder.credentials.ledger.knows(old):
                yield f"replace the {file} that someone has supplied"
    previous = folder.draft.originals().get(folder.path / desired.machine.name / UNIT)
    if custom_unit(installed) not in (None, previous, desired.files[UNIT]):
        yield f"replace a {UNIT} that may have been customized"


def _compare_bundles(installed: bytes, wanted: bytes, successor: bytes | None) -> Iterator[str]:
    old, new = read_authorities(installed), read_authorities(wanted)
    if added := new.keys() - old.keys() - read_authorities(successor).keys():
        yield f"trust {describe_subjects(new[key] for key in added)}, which the member rejects"
    if removed := old.keys() - new.keys():
        yield f"stop trusting {describe_subjects(old[key] for key in removed)}"


def _undone_credentials(
    folder: ClusterFolder, desired: Desired, installed: Installed
) -> Iterator[str]:
    for authority in folder.credentials.authorities:
        name = authority.bundle_file.name
        if bundle := installed.files.get(name):
            successor = folder.draft.read(authority.next_file)
            yield from _compare_bundles(bundle, desired.files[name], successor)
        for file in BUNDLES[name]:
            old, new = (
                first_certificate(side.get(file)) for side in (installed.files, desired.files)
            )
            if not old or not new or folder.credentials.ledger.knows(old):
                continue
            if hosts := [host for host in hosts_of(old) if host not in hosts_of(new)]:
                yield f"remove {', '.join(hosts)} from {file}"
    if installed.files.get(ROOT_PASSWORD) not in (None, desired.files[ROOT_PASSWORD]):
        yield f"overwrite {ROOT_PASSWORD}"
    for user in folder.client_list.pending_grants:
        yield f"grant {user} access that may have been withdrawn"


def _undone_settings(
    folder: ClusterFolder, desired: Desired, installed: Installed
) -> Iterator[str]:
    is_chosen = folder.draft.has_changes_in(folder.admin / PROGRAM)
    if (
        installed.version
        and not is_chosen
        and desired.release not in ("", installed.text("release"))
    ):
        yield f"replace pyetcd {installed.version} with {desired.program_name}"
    # This copy lacks the edits on the machine, which every run keeps anyway.
    applied = settings.parse(installed.files.get(GENERATED_SETTINGS, b""), SETTINGS_PATH)
    wanted = desired.variables
    for name in settings.differences(applied, wanted) if applied else []:
        if name == settings.MEMBER_LIST:
            listed = settings.parse_member_list(applied, SETTINGS_PATH)
            for machine in folder.machines:
                if machine not in listed:
                    yield f"admit {machine}, which is not among its members"
        elif not folder.settings.is_new_edit(name, applied, wanted):
            change = settings.describe_change(name, applied, wanted, folder.settings.secrets)
            yield f"change {change}"
