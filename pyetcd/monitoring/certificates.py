"""The certificate expiry metric, which lets a monitoring system warn ahead of time."""

from collections.abc import Iterator

from pyetcd.certificates.tls import Certificates
from pyetcd.monitoring.metric import Metric, gauges


def certificate_metrics(*ports: Certificates) -> Iterator[Metric]:
    # Deduplicate by path, because ports may share a file and Prometheus rejects duplicate series.
    expiries = {path: expiry for port in ports for path, expiry in port.expiries.items()}
    yield gauges(
        "pyetcd_certificate_expiry_timestamp_seconds",
        "When the first certificate in a file expires, in seconds since 1970.",
        ("file",),
        [((path,), expiry.at.timestamp()) for path, expiry in sorted(expiries.items())],
    )
