"""Defines `Version`, the state of a key at one revision."""

from typing import Final

from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.wire import (
    SHORT,
    SHORT_LIMIT,
    add_bytes,
    add_number,
    varint,
    varint_size,
)

# The memory used by a version apart from its key and value, including its share of the indexes
OVERHEAD_BYTES: Final = 200


class Version(KeyValue):
    """The state of a key as of one revision, or a tombstone that marks its deletion.

    A tombstone has only `key` and `mod_revision`, as in a watch event. Versions are immutable,
    except that compaction clears `previous`.
    """

    __slots__ = ("previous",)

    def __init__(
        self,
        key: bytes = b"",
        create_revision: int = 0,
        mod_revision: int = 0,
        version: int = 0,
        value: bytes = b"",
        lease: int = 0,
        previous: Version | None = None,
    ) -> None:
        KeyValue.__init__(self, key, create_revision, mod_revision, version, value, lease)
        # The version that this one replaced
        self.previous = previous

    def write(self, parts: list[bytes]) -> int:
        """Encode exactly like `KeyValue`, but faster, for the hot path of range responses."""
        key, value = self.key, self.value
        key_size, value_size = len(key), len(value)
        if not self.version or key_size + value_size >= SHORT_LIMIT:
            return KeyValue.write(self, parts)
        # Except in a tombstone, only the value and the lease can be missing.
        head = b"\x0a%b%b\x10%b\x18%b\x20%b" % (
            SHORT[key_size],
            key,
            varint(self.create_revision),
            varint(self.mod_revision),
            varint(self.version),
        )
        parts.append(head)
        size = len(head) + add_bytes(parts, b"\x2a", value) if value_size else len(head)
        return size + add_number(parts, b"\x30", self.lease) if self.lease else size

    def encoded_size(self) -> int:
        if not self.version:
            return KeyValue.write(self, [])
        key_size, value_size = len(self.key), len(self.value)
        size = 4 + varint_size(key_size) + key_size + varint_size(self.version)
        size += varint_size(self.create_revision) + varint_size(self.mod_revision)
        if value_size:
            size += 1 + varint_size(value_size) + value_size
        return size + 1 + varint_size(self.lease) if self.lease else size

    @property
    def is_deletion(self) -> bool:
        return self.version == 0

    @property
    def size(self) -> int:
        """The approximate number of bytes that the version needs in memory."""
        return OVERHEAD_BYTES + len(self.key) + len(self.value)

    @property
    def deleted_size(self) -> int:
        """The size of this tombstone plus that of the version that it replaced."""
        return self.size + (0 if self.previous is None else self.previous.size)

    def count_since(self, revision: int, limit: int) -> int:
        """Return the number of versions of this key after a revision, up to `limit`."""
        count = 0
        version: Version | None = self
        while version is not None and version.mod_revision > revision and count < limit:
            version = version.previous
            count += 1
        return count

    def at(self, revision: int) -> Version | None:
        """Return the version that was current at a revision, or None if the key was absent."""
        version: Version | None = self
        while version is not None and version.mod_revision > revision:
            version = version.previous
        return None if version is None or version.is_deletion else version


def without_value(version: Version) -> Version:
    """Return a copy that lacks the value and the previous versions."""
    return Version(
        version.key,
        version.create_revision,
        version.mod_revision,
        version.version,
        b"",
        version.lease,
    )
