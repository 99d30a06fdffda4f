"""The metrics about certificates: when they expire, and which ones are revoked."""

from collections.abc import Iterator

from pyetcd.base.certificates.tls import Certificates
from pyetcd.monitoring.metric import Metric, gauge, gauges


def certificate_metrics(*ports: Certificates) -> Iterator[Metric]:
    # Deduplicate by path, because ports may share a file and Prometheus rejects duplicate series.
    expiries = {path: expiry for port in ports for path, expiry in port.expiries.items()}
    yield gauges(
        "pyetcd_certificate_expiry_timestamp_seconds",
        "When the first certificate in a file expires, in seconds since 1970.",
        ("file",),
        [((path,), expiry.at.timestamp()) for path, expiry in sorted(expiries.items())],
    )
    yield gauge(
        "pyetcd_certificate_reload_failing",
        "1 if changed certificates are unusable, or if reading them or a CRL hangs.",
        any(port.is_reload_failing for port in ports),
    )
    lists = [(port.port, port.revocations) for port in ports if port.revocations is not None]
    if lists:
        yield gauges(
            "pyetcd_crl_revoked_certificates",
            "The number of revoked certificates. The checksum should be the same on all members.",
            ("port", "checksum"),
            [((port, revoked.checksum), len(revoked.serials)) for port, revoked in lists],
        )
        yield gauges(
            "pyetcd_crl_file_unusable",
            "1 if the CRL file is unreadable, incomplete or outdated. Earlier revocations apply.",
            ("port",),
            [((port,), int(bool(revoked.problem))) for port, revoked in lists],
        )
