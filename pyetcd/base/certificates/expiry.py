"""Reads certificate expiry dates and formats warnings about them."""

from datetime import datetime, timedelta
from typing import Final, NamedTuple

from pyetcd.base.certificates.pem import read_pem

# How far ahead of a certificate's expiry to start logging warnings
WARNING: Final = timedelta(days=30)


class Expiry(NamedTuple):
    """The earliest expiry among the certificates in a file."""

    at: datetime
    # Identifies the certificate within the file, such as "certificate 2 of 3"
    which: str

    def warning(self, now: datetime) -> str:
        """Return a warning if the certificate has expired or expires soon, and "" otherwise."""
        date = f"{self.at:%Y-%m-%d %H:%M} UTC"
        remaining = self.at - now
        if remaining <= timedelta():
            return f"{self.which} has expired at {date}, so connections fail"
        if remaining >= WARNING:
            return ""
        days = "1 day" if remaining.days == 1 else f"{remaining.days} days"
        return f"{self.which} expires in {days if remaining.days else 'less than a day'}, at {date}"


def read_expiry(path: str) -> Expiry:
    """Return the earliest expiry in a PEM file. Raises OSError, or ValueError if it is invalid."""
    # Imported lazily, because it is slow to load and only members with TLS need it.
    from cryptography import x509

    ends = [
        certificate.not_valid_after_utc
        for certificate in x509.load_pem_x509_certificates(read_pem(path))
    ]
    first = min(ends)
    if len(ends) == 1:
        return Expiry(first, "the certificate")
    return Expiry(first, f"certificate {ends.index(first) + 1} of {len(ends)}")
