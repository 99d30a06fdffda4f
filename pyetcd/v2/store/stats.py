"""The counters reported by `/v2/stats/store`.

They match etcd 2.3.8, including its counting bugs (see `store.py`). Only the write counters are
replicated and included in snapshots. Each member counts its own reads.
"""

from dataclasses import asdict, astuple, dataclass


@dataclass(slots=True)
class StoreStats:
    """The counters, in etcd's order."""

    gets_success: int = 0
    gets_fail: int = 0
    sets_success: int = 0
    sets_fail: int = 0
    delete_success: int = 0
    delete_fail: int = 0
    update_success: int = 0
    update_fail: int = 0
    create_success: int = 0
    create_fail: int = 0
    compare_and_swap_success: int = 0
    compare_and_swap_fail: int = 0
    compare_and_delete_success: int = 0
    compare_and_delete_fail: int = 0
    expire_count: int = 0

    def as_dict(self, *, watchers: int) -> dict[str, int]:
        """Return the counters, keyed by the names that etcd uses."""
        counters = {_camel_case(name): count for name, count in asdict(self).items()}
        return {**counters, "watchers": watchers}

    def writes(self) -> tuple[int, ...]:
        counters: tuple[int, ...] = astuple(self)
        return counters[_READS:]

    @classmethod
    def from_writes(cls, counters: tuple[int, ...]) -> StoreStats:
        """Restore the write counters from a snapshot. The read counters start at 0."""
        return cls(*(0,) * _READS, *counters)


# The number of read counters, which precede the write counters
_READS = 2
WRITE_COUNTERS = 13


def _camel_case(name: str) -> str:
    first, *others = name.split("_")
    return first + "".join(map(str.capitalize, others))
