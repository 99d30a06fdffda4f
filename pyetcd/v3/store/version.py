"""Defines `Version`, the state of a key at one revision."""

from typing import Final

from pyetcd.v3.messages.kv import KeyValue
from pyetcd.v3.messages.wire import SHORT, SHORT_LIMIT, add_number, varint, varint_size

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
        previous: "Version | None" = None,
    ) -> None:
        KeyValue.__init__(self, key, create_revision, mod_revision, version, value, lease)
        # The version that this one replaced
        self.previous = previous

    def write(self, parts: list[bytes]) -> int:
        """Encode exactly like `KeyValue`, but faster, for the hot path of range responses."""
        key, value = self.key, self.value
        key_size, value_size = len(key), len(value)
        if not value or key_size + value_size >= SHORT_LIMIT:
            return KeyValue.write(self, parts)
        # Having a value rules out a tombstone, so every field is set, except possibly the lease.
        fields = [
            b"\x0a", SHORT[key_size], key,
            b"\x10", varint(self.create_revision),
            b"\x18", varint(self.mod_revision),
            b"\x20", varint(self.version),
            b"\x2a", SHORT[value_size],
        ]  # fmt: skip
        head = b"".join(fields)
        parts.append(head)
        parts.append(value)
        size = len(head) + value_size
        return size + add_number(parts, b"\x30", self.lease) if self.lease else size

    def encoded_size(self) -> int:
        key_size, value_size = len(self.key), len(self.value)
        if not value_size:
            return KeyValue.write(self, [])
        size = 5 + varint_size(key_size) + key_size + varint_size(value_size) + value_size
        size += varint_size(self.create_revision) + varint_size(self.mod_revision)
        return size + varint_size(self.version) + (1 + varint_size(self.lease) if self.lease else 0)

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

    def at(self, revision: int) -> "Version | None":
        """Return the version that was current at a revision, or None if the key was absent."""
        version: Version | None = self
        while version is not None and version.mod_revision > revision:
            version = version.previous
        return None if version is None or version.is_deletion else version
