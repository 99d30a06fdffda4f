"""Lists the holders and waiters of locks and elections, and any other keys that block them.

etcd has no such service. A candidate's key is NAME/LEASE, as in `contention.py`, or one of the
Python client's variants, NAME/[KIND-]LEASE[-UNIQUE]. Every older key under the lock's name counts
against a candidate, even one that belongs to no candidate, such as a restored key without a lease.
"""

import re
from collections import Counter
from collections.abc import Iterator
from itertools import chain, islice
from typing import Final

from pyetcd.base.step_size import StepSize
from pyetcd.protocol.lock_keys import SEGMENT
from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.candidates import Candidate, CandidatesRequest, CandidatesResponse
from pyetcd.v3.machine.permissions import KeyRanges
from pyetcd.v3.services.keep_alive import KeepAliveService
from pyetcd.v3.services.pagination import divided_listing
from pyetcd.v3.services.service import Context
from pyetcd.v3.services.waiting import WaitingService
from pyetcd.v3.store.leases import NANOSECONDS, Leases
from pyetcd.v3.store.version import Version
from pyetcd.v3.transport.call import Call

# A response lists at most this many candidates, oldest first.
MAX_CANDIDATES: Final = 1000
_VALUE_BYTES: Final = 200
# The number of leased keys examined per step (about 1 ms of work)
_STEP_KEYS: Final[StepSize] = 2000


class CandidatesService(WaitingService):
    def __init__(self, context: Context, keep_alive: KeepAliveService) -> None:
        super().__init__(context)
        self._keep_alive = keep_alive

    async def list(self, request: CandidatesRequest, call: Call) -> Message:
        """List the candidates whose keys the user may read."""
        found: dict[tuple[bytes, bytes], Candidate] = {}
        await self.in_steps(request, call, self._find(self.guard.readable(call), found))
        candidates = _oldest_first(found)[:MAX_CANDIDATES]
        _assign_states(candidates)
        return divided_listing(CandidatesResponse(candidates), "candidates")

    def _find(
        self, readable: KeyRanges, found: dict[tuple[bytes, bytes], Candidate]
    ) -> Iterator[None]:
        """Add the candidates to `found`, which is indexed by (lock name, key)."""
        # The create revision of the newest candidate for each name
        newest: dict[bytes, int] = {}
        # `chain` is lazy, so `_keys_below` starts only after the loop has filled `newest`.
        keys = chain(_leased_keys(self.store.leases), self._keys_below(newest))
        for count, (name, key) in enumerate(keys, start=1):
            # The key may have been deleted since the last step.
            version = self.store.keys.get(key) if key and readable.contain(key) else None
            if version is not None and (name, key) not in found:
                if _parse(name, key, version.lease):
                    newest[name] = max(newest.get(name, 0), version.create_revision)
                if version.create_revision <= newest.get(name, 0):
                    found[name, key] = self._describe(name, version)
            if count % _STEP_KEYS == 0:
                # Trim `found` as we go: with nested names, one key can block thousands of locks.
                for candidate in _oldest_first(found)[MAX_CANDIDATES:]:
                    del found[candidate.name, candidate.key]
                yield None

    def _keys_below(self, names: dict[bytes, int]) -> Iterator[tuple[bytes, bytes]]:
        """Yield (name, key) for the keys under each name. Fill `names` before iterating."""
        for name in [*names]:
            start, end = name + b"/", name + b"0"  # "0" follows "/" in ASCII.
            # Read in pages, because keys can be added and deleted between steps.
            while page := [*islice(self.store.keys.names(start, end), _STEP_KEYS)]:
                for key in page:
                    yield name, key
                start = page[-1] + b"\0"

    def _describe(self, name: bytes, version: Version) -> Candidate:
        key, lease = version.key, version.lease
        age = self.state.revision_times.age_of(version.create_revision, self.server.cluster_time())
        return Candidate(
            name=name,
            key=key,
            value=version.value[:_VALUE_BYTES],
            create_revision=version.create_revision,
            lease=lease,
            client=self._keep_alive.holders.get(lease, ("", "", 0))[1],
            seconds=None if age is None else age // NANOSECONDS,
        )


def _oldest_first(found: dict[tuple[bytes, bytes], Candidate]) -> list[Candidate]:
    return sorted(found.values(), key=lambda candidate: candidate.create_revision)


def _parse(name: bytes, key: bytes, lease: int) -> re.Match[bytes] | None:
    """Parse a key under `name`, or return None if it is not a candidate for that name."""
    parts = SEGMENT.fullmatch(key, len(name) + 1)
    return parts if parts and lease and parts["lease"] == b"%x" % lease else None


def _assign_states(candidates: list[Candidate]) -> None:
    """Set the `state` of each candidate in a list that is sorted oldest first."""
    older_keys = Counter[bytes]()
    older_readers = Counter[bytes]()
    older_slots = Counter[bytes]()
    for candidate in candidates:
        name = candidate.name
        parts = _parse(name, candidate.key, candidate.lease)
        if parts is None:
            candidate.state = "blocks"
        elif parts["reader"]:
            candidate.state = "holds" if older_keys[name] == older_readers[name] else "waits"
            older_readers[name] += 1
        else:
            has_slot = older_keys[name] == older_slots[name] < int(parts["limit"] or 1)
            candidate.state = "holds" if has_slot else "waits"
        older_slots[name] += candidate.key.startswith(b"slots", len(name) + 1)
        older_keys[name] += 1


def _leased_keys(leases: Leases) -> Iterator[tuple[bytes, bytes]]:
    """Yield (name, key) for each candidate.

    Other keys and empty leases yield (b"", b""), so that the caller can count them as work.
    """
    for id, lease in leases.by_id().items():
        for key in [*lease.keys] or [b""]:
            name, slash, _ = key.rpartition(b"/")
            yield (name, key) if slash and _parse(name, key, id) else (b"", b"")
