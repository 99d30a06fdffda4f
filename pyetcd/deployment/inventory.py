"""Describes a cluster's certificates to the user, including those that cannot be known."""

from collections.abc import Iterator
from datetime import UTC, datetime

from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.layout import CERTIFICATES


def certificate_table(cluster: ClusterFolder) -> Iterator[str]:
    """Yield a line for each holder's latest certificates, and for all that have not expired."""
    records, today = cluster.state.certificates, f"{datetime.now(UTC):%Y-%m-%d}"
    revoked = {name: crl.entries for name, crl in cluster.credentials.lists.items()}
    holders = cluster.holders().values()
    latest = {
        (record.holder, record.file): record for record in records if record.holder in holders
    }
    rows = [("HOLDER", "FILE", "EXPIRES", "STATUS", "SERIAL")]
    for record in sorted(records, key=lambda record: (record.holder, record.file)):
        if record.number in revoked[CERTIFICATES[record.file]]:
            status = "revoked"
        else:
            status = "valid" if record.expiry >= today else "expired"
        if record.expiry >= today or record in latest.values():
            rows.append((record.holder, record.file, record.expiry, status, record.serial))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        yield "  ".join(map(str.ljust, row, widths)).rstrip()
    yield from describe_gap(cluster)


def describe_gap(cluster: ClusterFolder) -> Iterator[str]:
    """Yield a warning if certificates may still work that cannot be revoked."""
    credentials = cluster.credentials
    if day := credentials.ledger.gap([*credentials.ca.trusted, *credentials.peer_ca.trusted]):
        yield f"\nWarning: certificates that were replaced or deleted up to {day} may not be"
        yield "recorded, because an earlier release or another copy of this folder has issued them."
        yield "Only a CA rotation locks those out: pyetcd init rotate"
