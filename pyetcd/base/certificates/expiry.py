"""Reads certificate expiry dates and formats warnings about them."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple, TypeAlias

from pyetcd.base.certificates.pem import read_certificates

# How far ahead of a certificate's expiry to start logging warnings
WARNING: Final = timedelta(days=30)
# Tools that issue short-lived certificates renew them while more of their lifetime is left.
_LAST_SHARE: Final = 0.1
# The DER tags of a certificate's optional version, and of a time with a two-digit year
_VERSION: Final = 0xA0
_SHORT_TIME: Final = 0x17

# When a certificate begins and expires
Validity: TypeAlias = tuple[datetime, datetime]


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

    def late_warning(self, start: datetime, now: datetime) -> str:
        """Like `warning`, but only near the end of a lifetime that began at `start`."""
        return self.warning(now) if self.at - now < _LAST_SHARE * (self.at - start) else ""


def read_expiry(path: str) -> Expiry:
    """Return the earliest expiry in a PEM file. Raises ValueError if it is unusable."""
    ends = [validity_of(certificate)[1] for certificate in read_certificates(path)]
    if not ends:
        raise ValueError("no certificate could be read")
    first = min(ends)
    if len(ends) == 1:
        return Expiry(first, "the certificate")
    return Expiry(first, f"certificate {ends.index(first) + 1} of {len(ends)}")


def validity_of(certificate: bytes) -> Validity:
    """Return when a certificate in DER format begins and expires. Raises ValueError.

    This avoids the package cryptography, which the standalone client does not have.
    """
    (_, whole), *_ = _fields(certificate)
    (_, signed), *_ = _fields(whole)
    fields = (content for tag, content in _fields(signed) if tag != _VERSION)
    _serial, _algorithm, _issuer, validity, *_ = fields
    start, end = (_time(tag, content.decode()) for tag, content in _fields(validity))
    return start, end


def _fields(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the tag and the content of consecutive DER values."""
    while data:
        (tag, size), start = data[:2], 2
        if size > 0x80:
            start += size - 0x80
            size = int.from_bytes(data[2:start])
        yield tag, data[start : start + size]
        data = data[start + size :]


def _time(tag: int, text: str) -> datetime:
    if tag == _SHORT_TIME:
        text = ("20" if text < "50" else "19") + text
    return datetime.fromisoformat(f"{text[:8]}T{text[8:14]}").replace(tzinfo=UTC)
