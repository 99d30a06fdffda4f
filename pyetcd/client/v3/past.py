"""The part of the client that reads the past: who changed a key, when, and the way back.

etcd has no such methods: its servers refuse them.
"""

from dataclasses import dataclass
from datetime import UTC, datetime

from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.wire import (
    Json,
    KeyValue,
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
    """A past change of a key."""

    # After a deletion, only `key` and `mod_revision` have a value.
    kv: KeyValue
    is_deletion: bool = False
    # None if it is unknown
    time: datetime | None = None
    # "" without authentication, or if a lease has ended
    user: str = ""


@dataclass(frozen=True, slots=True)
class Reverted:
    """What a revert has changed."""

    # The revision of the revert. Reverting to the one before also reverts all later changes.
    revision: int
    # The numbers of keys
    put: int
    deleted: int
    # Keys of ended leases, locks and running programs stay as they are.
    left_out: int


class Past:
    """Methods of `AsyncClient`."""

    def __init__(self, gateway: GatewayClient) -> None:
        self._gateway = gateway

    async def history(self, key: str, *, limit: int = 0) -> tuple[Change, ...]:
        """Return the changes of a key that the cluster has kept, the newest first."""
        return await self._changes({"key": encoded(key)}, limit)

    async def history_prefix(self, prefix: str, *, limit: int = 0) -> tuple[Change, ...]:
        """Return the changes of all keys that start with a prefix; see `history`."""
        return await self._changes(range_request(prefix), limit)

    async def _changes(self, request: Json, limit: int) -> tuple[Change, ...]:
        counted("limit", limit, 0)
        found: list[Change] = []
        more = True
        while more and (not limit or len(found) < limit):
            if found:
                # An answer can end within a revision.
                last = found[-1].kv.mod_revision
                skip = sum(change.kv.mod_revision == last for change in found)
                request = {**request, "max_revision": str(last), "skip": str(skip)}
            left = {**request, "limit": str(limit and limit - len(found))}
            answer = await self._gateway.call("history/changes", left, idempotent=True)
            found += map(_change_from, messages_of(answer, "events"))
            more = answer.get("more") is True
        return tuple(found)

    async def revision_at(self, moment: datetime) -> int:
        """Return the newest revision at a time, for `get` and others.

        Raises LookupError if the cluster does not know its history at that time.
        """
        request = {"time": str(int(moment.timestamp()))}
        answer = await self._gateway.call("history/moment", request, idempotent=True)
        revision = integer_of(answer, "revision")
        if not revision:
            since = _time_of(answer, "first_time")
            known = f"since {since.astimezone()}" if since else "without times"
            raise LookupError(f"the cluster knows its history {known}")
        return revision

    async def revert(self, key: str, revision: int) -> Reverted:
        """Give a key the value that it had at a revision, or delete it if it did not exist."""
        return await self._revert({"key": encoded(key)}, revision)

    async def revert_prefix(self, prefix: str, revision: int) -> Reverted:
        """Do the same with all keys that start with a prefix, in one change."""
        return await self._revert(range_request(prefix), revision)

    async def _revert(self, request: Json, revision: int) -> Reverted:
        request = {**request, "revision": counted("revision", revision, 1)}
        answer = await self._gateway.call("history/revert", request)
        numbers = [integer_of(answer, name) for name in ("put", "deleted", "left_out")]
        return Reverted(revision_of(answer), *numbers)


def _change_from(fields: Json) -> Change:
    event, user = event_from(fields), fields.get("user", "")
    return Change(event.kv, event.is_deletion, _time_of(fields, "time"), str(user))


def _time_of(fields: Json, name: str) -> datetime | None:
    seconds = integer_of(fields, name)
    return datetime.fromtimestamp(seconds, UTC) if seconds else None
