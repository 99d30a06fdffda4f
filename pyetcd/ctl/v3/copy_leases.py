"""Gives the keys that `cp` and `mv` create leases of their own.

A copy must not share the lease of its original. A user may renew a lease only if they can write all
of its keys, so the copy could end a running program's locks, and a copied lock would block others
for as long as that program runs. `pyetcd/ui/static/keys/leases.js` does the same for the web UI.
"""

import secrets
import time
from collections.abc import Iterable
from typing import Final

from pyetcd.ctl.v3.bulk import Batch
from pyetcd.ctl.v3.connection import ClusterClient
from pyetcd.protocol.messages.lease import (
    LeaseGrantRequest,
    LeaseGrantResponse,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
)

# The IDs of these leases start with "cpy" in ASCII, which records that no program renews them.
_MARK: Final = 0x637079
_RANDOM_BITS: Final = 40


def is_lease_of_copy(lease: int) -> bool:
    return lease >> _RANDOM_BITS == _MARK


class CopyLeases:
    """The leases for the copies that one command makes."""

    def __init__(self, cluster: ClusterClient) -> None:
        self._cluster = cluster
        # On the monotonic clock, when the original of each copy expires unless it is renewed
        self._deadlines: dict[bytes, float] = {}

    async def read(self, originals: Iterable[tuple[bytes, int]]) -> int:
        """Take each copy's name and its original's lease. Return the longest remaining TTL."""
        deadlines: dict[int, float] = {}
        for key, lease in originals:
            if lease not in deadlines:
                request = LeaseTimeToLiveRequest(lease)
                response = await self._cluster.call(request, LeaseTimeToLiveResponse)
                deadlines[lease] = time.monotonic() + response.TTL
            self._deadlines[key] = deadlines[lease]
        return max(map(_seconds_until, deadlines.values()), default=0)

    async def attach(self, batch: Batch) -> None:
        """Grant the leases for a batch that is about to be written."""
        puts = [put for put in batch.puts if put.key in self._deadlines]
        seconds = {put.key: _seconds_until(self._deadlines[put.key]) for put in puts}
        leases = {}
        # Share the leases, and grant the shortest last, so that none expires before the write.
        for ttl in sorted({*seconds.values()}, reverse=True):
            request = LeaseGrantRequest(ttl, _MARK << _RANDOM_BITS | secrets.randbits(_RANDOM_BITS))
            leases[ttl] = (await self._cluster.call(request, LeaseGrantResponse)).ID
        for put in puts:
            put.lease = leases[seconds[put.key]]


def _seconds_until(deadline: float) -> int:
    return max(round(deadline - time.monotonic()), 1)
