"""The client's methods for reading history and reverting changes, which only pyetcd supports."""

from dataclasses import dataclass, field
from datetime import UTC, datetime

from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.wire import (
    Key,
    KeyRange,
    KeyValue,
    counted,
    decoded,
    header_of,
    kv_from,
    range_of,
)
from pyetcd.protocol.messages import history
from pyetcd.protocol.messages.kv import EventType


@dataclass(frozen=True, slots=True)
class Change:
    """A past change to a key.

    Attributes:
        kv: The key after the change. For a deletion, only `key` and `mod_revision` are set.
        is_deletion: Whether the key was deleted or expired.
        time: When the change was made, or None if that is unknown.
        user: Who made the change; empty if authentication was off or a lease expiry caused it.
    """

    kv: KeyValue
    is_deletion: bool = False
    time: datetime | None = None
    user: str = ""


@dataclass(frozen=True, slots=True)
class Reverted:
    """The result of a revert.

    Attributes:
        revision: The revision that the revert created. Reverting to `revision - 1` undoes the
            revert, along with any later changes.
        put: The number of keys that were written.
        deleted: The number of keys that were deleted.
        left_out: The number of keys that were skipped because they belong to locks, running
            programs or expired leases, or because they were renamed and their old name could not
            be restored.
        left_out_keys: The names of the first 10,000 of those keys.
    """

    revision: int
    put: int
    deleted: int
    left_out: int
    left_out_keys: tuple[str, ...] = field(default=(), compare=False)


class Past:
    """The methods of `AsyncClient` that read history and revert changes."""

    def __init__(self, gateway: GatewayClient) -> None:
        self._gateway = gateway

    async def history(self, key: Key, *, limit: int = 0) -> tuple[Change, ...]:
        """Return the retained changes to a key, newest first.

        A `limit` of 0 returns all of them. Requires pyetcd; etcd refuses this request.
        """
        return await self._changes(range_of(key, False), limit)

    async def history_prefix(self, prefix: Key, *, limit: int = 0) -> tuple[Change, ...]:
        """Return the retained changes to all keys that start with `prefix`, newest first.

        A `limit` of 0 returns all of them. Requires pyetcd; etcd refuses this request.
        """
        return await self._changes(range_of(prefix, True), limit)

    async def _changes(self, keys: KeyRange, limit: int) -> tuple[Change, ...]:
        events = await read_changes(self._gateway, keys, counted("limit", limit, 0))
        return tuple(map(_change_from, events))

    async def revision_at(self, moment: datetime) -> int:
        """Return the revision that was current at `moment`, for use with `get` or `revert`.

        Raises LookupError if the retained history does not cover that time. Requires pyetcd; etcd
        refuses this request.
        """
        request = history.MomentRequest(int(moment.timestamp()))
        response = await self._gateway.call(
            request, history.MomentResponse, target="/v3/history/moment"
        )
        if not response.revision:
            since = _time_of(response.first_time)
            known = f"starts at {since.astimezone()}" if since else "has no timestamps"
            raise LookupError(f"the cluster's history {known}")
        return response.revision

    async def revert(self, key: Key, revision: int) -> Reverted:
        """Restore the value that a key had at `revision`, or delete it if it did not exist then.

        The revert is itself a new write, so it can be undone. Requires pyetcd; etcd refuses this
        request.
        """
        return await self._revert(range_of(key, False), revision)

    async def revert_prefix(self, prefix: Key, revision: int) -> Reverted:
        """Atomically restore all keys that start with `prefix` to their state at `revision`.

        Keys that were created since then are deleted. "/app" also matches "/apple", so end the
        name of a folder with a slash. Requires pyetcd; etcd refuses this request.
        """
        return await self._revert(range_of(prefix, True), revision)

    async def _revert(self, keys: KeyRange, revision: int) -> Reverted:
        request = history.RevertRequest(*keys, counted("revision", revision, 1))
        done = await self._gateway.call(
            request, history.RevertResponse, target="/v3/history/revert"
        )
        names = tuple(decoded(listed.key) for listed in done.keys[: done.left_out])
        return Reverted(header_of(done).revision, done.put, done.deleted, done.left_out, names)


async def read_changes(
    gateway: GatewayClient, keys: KeyRange, limit: int, min_revision: int = 0, max_revision: int = 0
) -> list[history.HistoryEvent]:
    """Return the changes to a key range, newest first. A limit or revision of 0 sets no bound."""
    request = history.ChangesRequest(*keys, min_revision=min_revision, max_revision=max_revision)
    found: list[history.HistoryEvent] = []
    while True:
        request.limit = limit and limit - len(found)
        page = await gateway.call(request, history.ChangesResponse, target="/v3/history/changes")
        found += page.events
        if not page.more or len(found) == limit:
            return found
        # A page can end in the middle of a revision, so resume at that revision and skip the
        # changes already received.
        last = request.max_revision = found[-1].kv.mod_revision
        request.skip = sum(event.kv.mod_revision == last for event in found)


def _change_from(event: history.HistoryEvent) -> Change:
    is_deletion = event.type == EventType.DELETE
    return Change(kv_from(event.kv), is_deletion, _time_of(event.time), event.user)


def _time_of(seconds: int) -> datetime | None:
    return datetime.fromtimestamp(seconds, UTC) if seconds else None
