"""A greedy client, and well-behaved ones that it must not affect.

In each cycle, the greedy client requests many large responses, reads none of them, and finally
cancels them. It may also fill the upload slots with slow writes. Meanwhile, bystanders write, watch
and list keys, renew leases and send pings, over both the greedy client's connection and their own.
There are no other faults, so any error or long wait is a bug.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.lease import LeaseGrantRequest
from pyetcd.protocol.messages.rpc import (
    LeaseKeepAliveRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    SortOrder,
    TxnRequest,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)
from pyetcd.protocol.v3_errors import V3Error
from raft.sim import MILLISECOND, SECOND, Unsafe, World
from scripts.sim.actor import Actor
from scripts.sim.network.link import Capacity, do_nothing
from scripts.sim.records.v3 import V3History, kv_of
from scripts.sim.v2.auth_admin import ROOT
from scripts.sim.v3.member_channel import Dialect, Member, MemberChannel, Profile

# The key range that clients list. Its contents exceed both a page and a flow-control window.
_LIST: Final = (b"list/", b"list0")
_VALUE_SIZES: Final = ([300_000, *[30_000] * 15], [10] * 128, [10] * 128)
_KEY_COUNT: Final = sum(map(len, _VALUE_SIZES))
_LISTS: Final[tuple[tuple[str, Message], ...]] = (
    ("KV.Range", RangeRequest(*_LIST)),
    ("KV.Range", RangeRequest(*_LIST, serializable=True, sort_order=SortOrder.DESCEND)),
    ("KV.Txn", TxnRequest(success=[RequestOp(RangeRequest(*_LIST))])),
)
_GREEDY: Final = (
    *_LISTS,
    ("KV.RangeStream", RangeRequest(*_LIST)),
    ("KV.Range", RangeRequest(b"list/0/000")),
    ("Watch.Watch", WatchRequest(WatchCreateRequest(*_LIST, start_revision=1))),
)
_LINK: Final = Capacity(bytes_per_second=10 << 20, segment_bytes=1 << 16, buffer_bytes=1 << 17)
# A write that takes longer than a bystander's patience to arrive over `_SLOW_LINK`.
# The key does not exist, so the write fails once it is complete, and leaves the store small.
_UPLOAD: Final = PutRequest(b"upload", bytes(400_000), ignore_lease=True)
_SLOW_LINK: Final = Capacity(bytes_per_second=100_000, segment_bytes=1 << 14, buffer_bytes=1 << 14)
_START_US: Final = 3 * SECOND
_PRESSURE_US: Final = 10 * SECOND
_RELIEF_US: Final = 2 * SECOND
_PATIENCE_US: Final = 2 * SECOND
# The deadline for a range request that may be queued behind the greedy client's responses
_TURN_US: Final = _PRESSURE_US + _PATIENCE_US


class Bystanders:
    """Starts the greedy client and the bystanders, after allowing time for the first election."""

    def __init__(
        self,
        world: World,
        history: V3History,
        find: Callable[[], Member | None],
        greedy_streams: int,
        slow_uploads: int,
    ) -> None:
        self._world = world
        self._history = history
        self._find = find
        self._greedy_streams = greedy_streams
        self._slow_uploads = slow_uploads
        self._uploaders: list[MemberChannel] = []
        self._random = world.stream("greedy client")
        self._channels: list[MemberChannel] = []
        self._actors: list[_Bystander] = []
        self._cancels: list[Callable[[], None]] = []
        self._is_over = False
        world.clock.after(_START_US, self._connect)

    def stop(self) -> None:
        self._is_over = True
        for actor in self._actors:
            actor.stop()

    def unrest(self) -> str:
        """Describe what is still pending. If nothing is, disconnect all clients and return ""."""
        if any(actor.is_busy for actor in self._actors):
            return "a bystander still waits"
        for channel in (*self._channels, *self._uploaders):
            for link in channel.links():
                link.hang_up()
        return ""

    def _connect(self) -> None:
        member = self._find()
        assert member is not None, "a member has failed in a world without faults"
        for dialect in (Dialect.GRPC, Dialect.GRPC, Dialect.JSON):
            profile = Profile(ROOT[0], dialect, MILLISECOND, _LINK, 1 << 16, _PATIENCE_US)
            self._channels.append(MemberChannel(self._world, self._world.clock, member, profile))
        slow = Profile(ROOT[0], Dialect.GRPC, MILLISECOND, _SLOW_LINK, 1 << 16, _PATIENCE_US)
        for _ in range(self._slow_uploads):
            self._uploaders.append(MemberChannel(self._world, self._world.clock, member, slow))
        self._fill(0)

    def _fill(self, part: int, response: object = None) -> None:
        _require_success("a write", response)
        if part < len(_VALUE_SIZES):
            puts = [
                RequestOp(None, PutRequest(b"list/%d/%03d" % (part, number), bytes(size)))
                for number, size in enumerate(_VALUE_SIZES[part])
            ]
            next_part = partial(self._fill, part + 1)
            self._channels[1].ask_once("KV.Txn", TxnRequest(success=puts), next_part)
            return
        for number, channel in enumerate(self._channels):
            self._actors.append(_WatchingWriter(self._world, channel, number))
            self._actors.append(_Lister(self._world, channel, number, self._history))
        for number, channel in enumerate(self._channels[:2]):
            self._actors.append(_LeaseHolder(self._world, channel, number))
            self._actors.append(_Pinger(self._world, channel, number))
        self._world.clock.after(_RELIEF_US, self._begin_pressure)

    def _begin_pressure(self) -> None:
        if self._is_over:
            return
        self._world.count("cycles of pressure")
        for _ in range(self._greedy_streams):
            name, request = self._random.choice(_GREEDY)
            self._cancels.append(
                self._channels[0].stream(name, request, do_nothing, self._on_end, reads=False)
            )
        for channel in self._uploaders:
            self._cancels.append(channel.stream("KV.Put", _UPLOAD, do_nothing, do_nothing))
        if self._uploaders:
            self._world.clock.after(SECOND, self._queue_behind_uploads)
        self._world.clock.after(_PRESSURE_US, self._relieve)

    def _queue_behind_uploads(self) -> None:
        """Send a large write over a connection that bystanders use."""
        value = (b"%d" % self._world.clock.now).ljust(len(_UPLOAD.value))
        self._channels[1].ask_once("KV.Put", PutRequest(b"large", value), self._on_large, _TURN_US)

    def _on_large(self, response: object) -> None:
        if not self._is_over:
            _require_success("a large write", response)
            self._world.count("bystanders' large writes")

    def _on_end(self, _: V3Error | None) -> None:
        self._world.count("greedy streams ended by the member")

    def _relieve(self) -> None:
        while self._cancels:
            self._cancels.pop()()
        self._world.clock.after(_RELIEF_US, self._begin_pressure)


class _Bystander(Actor):
    def __init__(self, world: World, channel: MemberChannel, name: str, mean_us: int) -> None:
        super().__init__(world, name, mean_us)
        self._channel = channel
        self.is_busy = False

    def _finish(self, what: str) -> None:
        self._world.count(f"bystanders' {what}")
        self.is_busy = False
        self._rest()


class _WatchingWriter(_Bystander):
    """A bystander that writes a key, and waits for both the response and the watch event."""

    def __init__(self, world: World, channel: MemberChannel, number: int) -> None:
        super().__init__(world, channel, f"bystander {number} writes", SECOND)
        self._key = b"bystander/%d" % number
        self._written = self._seen = 0
        # Start at the first revision, because the watch may be created after the first write.
        channel.watch(WatchCreateRequest(self._key, start_revision=1), self._on_events, _lose_watch)

    def _act(self) -> None:
        self.is_busy = True
        # Use distinct values, because the history treats a repeated value as a put applied twice.
        value = (b"%d" % self._written).ljust(self._random.choice((10, 10, 10, 40_000)))
        self._channel.ask_once("KV.Put", PutRequest(self._key, value), self._on_written)

    def _on_written(self, response: Any) -> None:
        _require_success("a write", response)
        self._written = response.header.revision
        self._world.clock.after(_PATIENCE_US, partial(self._require_event, self._written))
        self._finish_if_seen()

    def _on_events(self, response: WatchResponse) -> None:
        if response.canceled:
            _lose_watch()
        if response.events:
            self._seen = kv_of(response.events[-1]).mod_revision
            self._finish_if_seen()

    def _finish_if_seen(self) -> None:
        if self._seen == self._written:
            self._finish("events")

    def _require_event(self, revision: int) -> None:
        if self._seen < revision:
            raise Unsafe(f"a bystander's watch is starved of revision {revision}")


class _Lister(_Bystander):
    """A bystander that lists a large key range and compares the result with the history."""

    def __init__(
        self, world: World, channel: MemberChannel, number: int, history: V3History
    ) -> None:
        super().__init__(world, channel, f"bystander {number} lists", 4 * SECOND)
        self._history = history
        self._wait_us = _PATIENCE_US if number else _TURN_US

    def _act(self) -> None:
        self.is_busy = True
        self._channel.ask_once(*self._random.choice(_LISTS), self._on_list, self._wait_us)

    def _on_list(self, response: Any) -> None:
        _require_success("a list", response)
        contents = self._history.contents[response.header.revision]
        kvs = response.kvs if hasattr(response, "kvs") else response.responses[0].response_range.kvs
        if len({kv.key for kv in kvs if kv.encode() == contents[kv.key].encode()}) != _KEY_COUNT:
            raise Unsafe("a bystander's list has other keys")
        self._finish("lists")


class _LeaseHolder(_Bystander):
    """A bystander that keeps a lease alive."""

    def __init__(self, world: World, channel: MemberChannel, number: int) -> None:
        super().__init__(world, channel, f"bystander {number} renews", SECOND)
        self._lease_id = 1 + number
        self._has_lease = False

    def _act(self) -> None:
        self.is_busy = True
        if self._has_lease:
            renewal = LeaseKeepAliveRequest(self._lease_id)
            self._channel.ask_once("Lease.LeaseKeepAlive", renewal, self._on_renewed)
        else:
            grant = LeaseGrantRequest(TTL=3600, ID=self._lease_id)
            self._channel.ask_once("Lease.LeaseGrant", grant, self._on_renewed)

    def _on_renewed(self, response: object) -> None:
        _require_success("a keep-alive", response)
        self._has_lease = True
        self._finish("keep-alives")


class _Pinger(_Bystander):
    """A bystander that checks its connection with HTTP/2 pings, as gRPC clients do."""

    def __init__(self, world: World, channel: MemberChannel, number: int) -> None:
        super().__init__(world, channel, f"bystander {number} pings", SECOND)

    def _act(self) -> None:
        self.is_busy = True
        self._channel.ping(partial(self._on_pong, self._world.clock.now))

    def _on_pong(self, sent_at: int) -> None:
        if self._world.clock.now - sent_at > _PATIENCE_US:
            raise Unsafe("a bystander's ping is acknowledged too late")
        self._finish("pings")


def _require_success(what: str, response: object) -> None:
    if isinstance(response, V3Error):
        raise Unsafe(f"{what} of a bystander fails: {response.message}")


def _lose_watch() -> None:
    raise Unsafe("a bystander's watch is closed")
