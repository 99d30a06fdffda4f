"""The client's methods for reading history and reverting changes, which only pyetcd supports."""

from dataclasses import dataclass, field
from datetime import UTC, datetime

from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.wire import (
    Json,
    KeyValue,
    bytes_of,
    counted,
    encoded,
    event_from,
    integer_of,
    messages_of,
    range_request,
    revision_of,
)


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

    async def history(self, key: str, *, limit: int = 0) -> tuple[Change, ...]:
        """Return the retained changes to a key, newest first.

        A `limit` of 0 returns all of them. Requires pyetcd; etcd refuses this request.
        """
        return await self._changes({"key": encoded(key)}, limit)

    async def history_prefix(self, prefix: str, *, limit: int = 0) -> tuple[Change, ...]:
        """Return the retained changes to all keys that start with `prefix`, newest first.

        A `limit` of 0 returns all of them. Requires pyetcd; etcd refuses this request.
        """
        return await self._changes(range_request(prefix), limit)

    async def _changes(self, request: Json, limit: int) -> tuple[Change, ...]:
        counted("limit", limit, 0)
        found: list[Change] = []
        more = True
        while more and (not limit or len(found) < limit):
            if found:
                # A page can end in the middle of a revision, so resume at that revision and skip
                # the changes already received.
                last = found[-1].kv.mod_revision
                skip = sum(change.kv.mod_revision == last for change in found)
                request = {**request, "max_revision": str(last), "skip": str(skip)}
            left = {**request, "limit": str(limit and limit - len(found))}
            answer = await self._gateway.call("history/changes", left, idempotent=True)
            found += map(_change_from, messages_of(answer, "events"))
            more = answer.get("more") is True
        return tuple(found)

    async def revision_at(self, moment: datetime) -> int:
        """Return the revision that was current at `moment`, for use with `get` or `revert`.

        Raises LookupError if the retained history does not cover that time. Requires pyetcd; etcd
        refuses this request.
        """
        request = {"time": str(int(moment.timestamp()))}
        answer = await self._gateway.call("history/moment", request, idempotent=True)
        revision = integer_of(answer, "revision")
        if not revision:
            since = _time_of(answer, "first_time")
            known = f"starts at {since.astimezone()}" if since else "has no timestamps"
            raise LookupError(f"the cluster's history {known}")
        return revision

    async def revert(self, key: str, revision: int) -> Reverted:
        """Restore the value that a key had at `revision`, or delete it if it did not exist then.

        The revert is itself a new write, so it can be undone. Requires pyetcd; etcd refuses this
        request.
        """
        return await self._revert({"key": encoded(key)}, revision)

    async def revert_prefix(self, prefix: str, revision: int) -> Reverted:
        """Atomically restore all keys that start with `prefix` to their state at `revision`.

        Keys that were created since then are deleted. "/app" also matches "/apple", so end the
        name of a folder with a slash. Requires pyetcd; etcd refuses this request.
        """
        return await self._revert(range_request(prefix), revision)

    async def _revert(self, request: Json, revision: int) -> Reverted:
        request = {**request, "revision": counted("revision", revision, 1)}
        answer = await self._gateway.call("history/revert", request)
        put, deleted, left_out = (
            integer_of(answer, name) for name in ("put", "deleted", "left_out")
        )
        keys = (bytes_of(listed, "key") for listed in messages_of(answer, "keys")[:left_out])
        names = tuple(key.decode(errors="surrogateescape") for key in keys)
        return Reverted(revision_of(answer), put, deleted, left_out, names)


def _change_from(fields: Json) -> Change:
    event, user = event_from(fields), fields.get("user", "")
    return Change(event.kv, event.is_deletion, _time_of(fields, "time"), str(user))


def _time_of(fields: Json, name: str) -> datetime | None:
    seconds = integer_of(fields, name)
    return datetime.fromtimestamp(seconds, UTC) if seconds else None
