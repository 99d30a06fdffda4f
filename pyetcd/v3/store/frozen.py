"""A point-in-time view of a store that stays valid while the store is modified."""

from collections.abc import Iterator

from pyetcd.server.memory.readers import Pin
from pyetcd.v3.store.deletions import Deletions
from pyetcd.v3.store.history import History
from pyetcd.v3.store.keys import Keys
from pyetcd.v3.store.leases import Leases
from pyetcd.v3.store.version import Version


class FrozenStore:
    """The keys, their history and the leases as of one revision."""

    def __init__(
        self,
        revision: int,
        compact_revision: int,
        leases: Leases,
        keys: Keys,
        history: History,
        deletions: Deletions,
        pin: Pin,
    ) -> None:
        self.revision = revision
        self.compact_revision = compact_revision
        # The cluster time at which each lease expires, by lease ID
        self.expirations = leases.expirations()
        # The Lease objects are shared with the store. This is safe because the view reads only
        # their TTLs, which never change.
        self._leases = leases.by_id()
        self._keys = keys
        # These are shared too, and may come to include later revisions.
        self.live_history = history
        self.deletions = deletions
        # The view is valid until this pin is released.
        self.pin = pin

    def ttl(self, lease: int) -> int:
        """Return the TTL of a lease in seconds."""
        return self._leases[lease].ttl

    def contents(self) -> Iterator[list[Version]]:
        """Yield the versions that are current at the compacted revision but were written earlier.

        Pages are in key order and may be empty.
        """
        revision = self.compact_revision
        for page in self.at(revision):
            yield [version for version in page if version.mod_revision < revision]

    def at(self, revision: int) -> Iterator[list[Version]]:
        """Yield the key-value pairs at a revision in key order. Pages may be empty."""
        return self._keys.pages(b"", b"\0", revision)

    def history(self) -> Iterator[Version]:
        """Return all changes since the compacted revision, oldest first."""
        return self.live_history.between(self.compact_revision, self.revision)
