"""Describes a cluster's certificates to the user, including those that cannot be known."""

from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

from pyetcd.client.client_folder import CERTIFICATE
from pyetcd.deployment.authority import parse_certificates, serial_of
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.revocation import describe_outdated


def certificate_table(cluster: ClusterFolder) -> Iterator[str]:
    """Yield a line for each holder's latest certificates, and for all that have not expired."""
    records, today = cluster.state.certificates, f"{datetime.now(UTC):%Y-%m-%d}"
    revoked = cluster.credentials.revoked()
    holders = cluster.holders().values()
    latest = {
        (record.holder, record.file): record for record in records if record.holder in holders
    }
    rows = [("HOLDER", "FILE", "EXPIRES", "STATUS", "SERIAL")]
    for record in sorted(records, key=lambda record: (record.holder, record.file)):
        if record in revoked:
            status = "revoked"
        else:
            status = "valid" if record.expiry >= today else "expired"
        if record.expiry >= today or record in latest.values():
            rows.append((record.holder, record.file, record.expiry, status, record.serial))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        yield "  ".join(map(str.ljust, row, widths, strict=True)).rstrip()
    if cluster.is_local:
        for name, *_ in cluster.machines:
            for warning in describe_outdated(cluster.draft, cluster.admin, cluster.path / name):
                yield f"\nWarning: {warning}"
    yield from describe_gap(cluster)


def describe_predecessors(cluster: ClusterFolder, folder: Path) -> Iterator[str]:
    """Yield a warning if a client that has just got a certificate has other valid ones."""
    holder, revoked = cluster.holders()[folder], cluster.credentials.revoked()
    records, today = cluster.state.certificates, f"{datetime.now(UTC):%Y-%m-%d}"
    new = serial_of(parse_certificates(cluster.draft.require(folder / CERTIFICATE))[0])
    earlier = [record for record in records if record.holder == holder and record.number != new]
    if valid := [old.serial for old in earlier if old.expiry >= today and old not in revoked]:
        yield f"\nWarning: these earlier certificates are still valid: {', '.join(valid)}"
        yield f"If one is lost, run `pyetcd init revoke {folder.name}`, and repeat this command."


def describe_gap(cluster: ClusterFolder) -> Iterator[str]:
    """Yield a warning if certificates may still work that cannot be revoked."""
    credentials = cluster.credentials
    if day := credentials.ledger.gap([*credentials.ca.trusted, *credentials.peer_ca.trusted]):
        yield f"\nWarning: certificates that were replaced or deleted up to {day} may not be"
        yield "recorded, because they predate the records or come from another copy of this folder."
        yield "Only a CA rotation locks those out: pyetcd init rotate"
    if problem := credentials.ledger.committed.problem:
        yield "\nWarning: certificates from reverted commits may be missing here, and stay valid."
        yield f"{problem}, and then run `pyetcd {'init renew' if cluster.is_local else 'apply'}`."
