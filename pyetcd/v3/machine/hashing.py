"""Hashes the keys of a store, so that users can compare members (`etcdctl endpoint hashkv`)."""

from collections.abc import Iterator
from typing import Final
from zlib import crc32

from pyetcd.base.step_size import StepSize
from pyetcd.v3.store import FrozenStore

# The number of bytes hashed per step (about 1 ms of work)
_STEP_BYTES: Final[StepSize] = 131_072


def hash_keys(store: FrozenStore, revision: int) -> Iterator[int]:
    """Yield the running hash after each step. The final value covers all keys at `revision`.

    Older versions are excluded, because members drop them at different times.
    """
    # Seed the hash as etcd does, so that it is nonzero for an empty store.
    digest = crc32(b"key")
    size = 0
    for page in store.at(revision):
        for version in page:
            digest = crc32(version.encode(), digest)
            size += version.size
            if size >= _STEP_BYTES:
                yield digest
                size = 0
        yield digest
    yield digest
