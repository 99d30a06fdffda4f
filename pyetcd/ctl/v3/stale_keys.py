"""Finds the stored keys that an imported file lacks, which `import --prune` deletes."""

from collections.abc import Container
from typing import Final, NamedTuple

from pyetcd.base.step_size import StepSize
from pyetcd.ctl.v3.arguments import selected
from pyetcd.ctl.v3.connection import ClusterClient
from pyetcd.ctl.v3.output import header_of
from pyetcd.ctl.v3.transactions import MAX_OPERATIONS, read_each
from pyetcd.protocol.messages import rpc
from pyetcd.protocol.messages.kv import KeyValue

_PAGE_KEYS: Final[StepSize] = 1000


class StaleKeys(NamedTuple):
    """Keys without a lease, in order, and the revision at which the search for them began."""

    kvs: list[KeyValue]
    revision: int

    def conditions(self, puts: int) -> list[rpc.Compare]:
        """Return the conditions that nobody has written these keys since, or attached a lease."""
        ranges = [(kv.key, b"") for kv in self.kvs]
        if ranges and puts + len(ranges) >= MAX_OPERATIONS:
            # Nested transactions leave no room for a condition on each key.
            ranges = [(self.kvs[0].key, self.kvs[-1].key + b"\0")]
        less, mod = rpc.CompareResult.LESS, rpc.CompareTarget.MOD
        return [
            rpc.Compare(less, mod, key=key, range_end=end, mod_revision=self.revision + 1)
            for key, end in ranges
        ]


async def find_stale(
    cluster: ClusterClient, prefix: bytes, named: Container[bytes], limit: int
) -> StaleKeys:
    """Return the keys with a prefix that are not `named`. Stops once there are over `limit`."""
    start, end = selected(prefix, prefix=True)
    found: list[KeyValue] = []
    revision = 0
    while True:
        request = rpc.RangeRequest(start, end, _PAGE_KEYS, keys_only=True)
        page = await cluster.call(request, rpc.RangeResponse)
        revision = revision or header_of(page).revision
        # etcd 3.7 omits the leases from a listing without values.
        keys = [kv.key for kv in page.kvs if kv.key not in named and not kv.lease]
        found += [kv for kv in (await read_each(cluster, keys)).values() if not kv.lease]
        if not page.more or len(found) > limit:
            return StaleKeys(found, revision)
        start = page.kvs[-1].key + b"\0"
