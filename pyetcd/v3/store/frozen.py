"""The state of a store at one moment, while the store goes on."""

from collections.abc import Iterator

from pyetcd.server.readers import Interrupt
from pyetcd.v3.store.history import History
from pyetcd.v3.store.keys import Keys
from pyetcd.v3.store.leases import Leases
from pyetcd.v3.store.readers import Readers, RevisionPin
from pyetcd.v3.store.version import Version


class FrozenStore:
    """The keys, their history and the leases at one moment."""

    def __init__(
        self,
        revision: int,
        compact_revision: int,
        leases: Leases,
        keys: Keys,
        history: History,
        readers: Readers,
    ) -> None:
        """The store keeps old versions as long as it has readers."""
        self.revision = revision
        self.compact_revision = compact_revision
        # Cluster times, by the ID of the lease
        self.expirations = leases.expirations()
        # Their expirations can change, but not their TTLs.
        self._leases = leases.by_id()
        self._keys = keys
        self._history = history
        self._reader = RevisionPin(readers, compact_revision)

    def ttl(self, lease: int) -> int:
        """Return the TTL of a lease in seconds."""
        return self._leases[lease].ttl

    def contents(self) -> Iterator[list[Version]]:
        """Yield the content at the compacted revision of the keys that it did not change.

        They are in the order of the keys. A page can be empty.
        """
        revision = self.compact_revision
        for page in self.at(revision):
            yield [version for version in page if version.mod_revision < revision]

    def at(self, revision: int) -> Iterator[list[Version]]:
        """Yield the content at a revision, in the order of the keys. A page can be empty."""
        return self._keys.pages(b"", b"\0", revision)

    def history(self) -> Iterator[Version]:
        """Return all changes since the compacted revision in their order."""
        return self._history.between(self.compact_revision, self.revision)

    def on_interrupt(self, callback: Interrupt) -> None:
        """See `RevisionPin.on_interrupt`. Nothing may be read after `release`."""
        self._reader.on_interrupt(callback)

    def release(self) -> None:
        """Let the store discard old versions again, also before nobody refers to this object."""
        self._reader.release()
