"""Checks that a new data directory holds exactly the data that a restore read from its source.

The comparison walks the stores directly. Hashing their snapshot encoding instead would hide any bug
in that encoding, because both sides would share it.
"""

import hashlib
from collections.abc import Iterable
from operator import attrgetter
from typing import Final, NamedTuple, TypeAlias

import msgpack

from pyetcd.backup.errors import BackupError
from pyetcd.backup.reading import Progress, read_member
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.state import V3State
from raft import StorageConfig

_VERSION: Final = attrgetter("key", "value", "create_revision", "mod_revision", "version", "lease")
_LEASE: Final = attrgetter("id", "ttl", "expiration")
_NODE: Final = attrgetter("path", "value", "created_index", "modified_index", "expiration")
_V2_USER: Final = attrgetter("name", "password_hash", "roles")


class _Digest(NamedTuple):
    items: int
    sha256: bytes


# A digest of each part of the data, by the name that an error message uses for it
Fingerprint: TypeAlias = dict[str, _Digest]


def fingerprint(v2: V2State, v3: V3State) -> Fingerprint:
    """Return a summary of the data that is small enough to keep after the data is freed."""
    store = v3.store
    parts: dict[str, Iterable[object]] = {
        "keys": map(_VERSION, store.keys.select(b"", b"\0")),
        "changes": map(_VERSION, store.history.between(store.compact_revision, store.revision)),
        "leases": sorted(map(_LEASE, store.leases)),
        "users": sorted(v3.auth.users.items()),
        "roles": sorted(v3.auth.roles.items()),
        "v2 keys": map(_NODE, v2.store.nodes()),
        "v2 users": sorted(map(_V2_USER, v2.auth.users.values())),
        "v2 roles": sorted(v2.auth.roles.items()),
        "revisions": (store.revision, store.compact_revision, v2.store.index),
        "authentication settings": (v3.auth.enabled, v2.auth.enabled),
    }
    return {name: _digest(items) for name, items in parts.items()}


def verify(storage: StorageConfig, source: Fingerprint, progress: Progress) -> None:
    """Reopen a data directory. Raises BackupError unless it matches `source`, or OSError."""
    member = read_member(storage, progress)
    written = fingerprint(member.v2, member.v3)
    differences = [
        f"{name} ({written[name].items} instead of {expected.items})"
        if written[name].items != expected.items
        else name
        for name, expected in source.items()
        if written[name] != expected
    ]
    if differences:
        raise BackupError(
            f"the new data directory differs from the source in its {', '.join(differences)}, so"
            " it was discarded; keep the source, and report this as a bug in pyetcd"
        )


def _digest(items: Iterable[object]) -> _Digest:
    pack = msgpack.Packer(unicode_errors="surrogateescape").pack
    digest, count = hashlib.sha256(), 0
    for item in items:
        digest.update(pack(item))
        count += 1
    return _Digest(count, digest.digest())
