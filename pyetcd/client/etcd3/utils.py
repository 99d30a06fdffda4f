"""Converts arguments to the types of etcd's messages."""

from typing import Protocol, SupportsInt, TypeAlias

Text: TypeAlias = str | bytes


class HasId(Protocol):
    @property
    def id(self) -> int: ...


AnyLease: TypeAlias = HasId | SupportsInt | str | None


def to_bytes(maybe_bytestring: Text) -> bytes:
    """Return bytes as they are, and a string as UTF-8. Raises TypeError for anything else."""
    if isinstance(maybe_bytestring, bytes):
        return maybe_bytestring
    if not isinstance(maybe_bytestring, str):
        raise TypeError(f"expected str or bytes, not {maybe_bytestring!r}")
    return maybe_bytestring.encode()


def increment_last_byte(byte_string: bytes) -> bytes:
    """Return the end of the range of keys with a prefix. Raises ValueError if it is empty."""
    if not byte_string:
        # python-etcd3 rejects it too, so programs rely on `delete_prefix("")` deleting nothing.
        raise ValueError('the prefix is empty; for all keys, use the range from "\\0" to "\\0"')
    stem = byte_string.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else b"\0"


prefix_range_end = increment_last_byte  # Its name on python-etcd3's master branch


def lease_to_id(lease: AnyLease) -> int:
    """Return the ID of a lease, which may be an ID already, or 0 for None."""
    return int(getattr(lease, "id", lease) or 0)  # type: ignore[arg-type]
