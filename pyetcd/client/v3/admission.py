"""The rules that admit a candidate to a lock, a read lock or a semaphore.

All candidates for NAME queue in the order in which they created their keys under NAME/. A rule
looks only at older keys, so once it has admitted a candidate, no later one can displace it.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from pyetcd.client.v3.wire import Get, KeyValue, Listing, counted, end_of

NO_LEASE: Final = (
    "the key {!r} has no lease, so it counts as a holder until it is deleted;"
    " store other data outside {}/"
)
_FOREIGN: Final = (
    "the key {!r} is not a candidate, but counts as a holder for as long as it exists;"
    " keep registrations and other locks outside {}/"
)
_READER: Final = "read-"
_SLOT: Final = "slots"


@dataclass(frozen=True, slots=True)
class Admission:
    """Admits a candidate once fewer than `limit` older keys conflict with it.

    A semaphore shares its slots only with semaphores, so it waits for any other older key.
    """

    # What messages call this kind of lock, before its name
    noun: str
    # The start of the candidate's key after NAME/, by which others recognize its kind
    tag: str = ""
    limit: int = 1

    def reads(self, name: str, token: int) -> list[Get]:
        """Return the reads that find the nearest conflicting keys created before `token`."""
        first, readers, slots = f"{name}/", f"{name}/{_READER}", f"{name}/{_SLOT}"
        ranges = [(first, end_of(first))]
        if self.tag == _READER:
            ranges = [(first, readers), (end_of(readers), end_of(first))]
        elif self.limit > 1:
            ranges = [(slots, end_of(slots)), (first, slots), (end_of(slots), end_of(first))]
        return [
            Get(
                start,
                end=end,
                limit=self.limit,
                keys_only=True,
                sort_by="create_revision",
                descending=True,
                max_create_revision=token - 1,
            )
            for start, end in ranges
        ]

    def blockers(self, listings: Sequence[Listing]) -> list[KeyValue]:
        """Return no keys if the candidate is admitted, given the results of `reads`.

        Otherwise, it cannot be admitted until one of the returned keys is deleted.
        """
        if self.limit > 1:
            slots, *listings = listings
            if not any(listing.kvs for listing in listings):
                return [*reversed(slots.kvs)] if len(slots.kvs) == self.limit else []
        older = [kv for listing in listings for kv in listing.kvs]
        return [max(older, key=lambda kv: kv.create_revision)] if older else []


EXCLUSIVE: Final = Admission("lock")
LEADERSHIP: Final = Admission("leadership of")
SHARED: Final = Admission("read lock", _READER)


def explain_foreign_key(name: str, kv: KeyValue) -> str:
    """Return why a key under NAME/ cannot be a candidate for that name, or "" if it can."""
    if not kv.lease:
        return NO_LEASE.format(kv.key, name)
    rest = kv.key.removeprefix(f"{name}/")
    # All clients name a candidate after its lease, although some write the ID in decimal.
    if "/" in rest or not (f"{kv.lease:x}" in rest or str(kv.lease) in rest):
        return _FOREIGN.format(kv.key, name)
    return ""


def up_to(limit: int) -> Admission:
    """Return the rule of a semaphore. Raises ValueError unless `limit` is a positive integer."""
    limit = counted("limit", limit, 1)
    return Admission("semaphore", f"{_SLOT}{limit}-", limit)
