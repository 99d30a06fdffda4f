"""Services with a dictionary instead of a cluster."""

from collections.abc import Callable

from pyetcd.protocol.messages import Parts
from pyetcd.protocol.messages.kv import Event, KeyValue
from pyetcd.protocol.messages.rpc import (
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    ResponseHeader,
    WatchRequest,
    WatchResponse,
)
from pyetcd.protocol.v3_errors import COMPACTED, V3Error
from pyetcd.v3.transport.call import Call, Methods


class Timers:
    """Calls back when the test says so."""

    def __init__(self) -> None:
        self.callbacks: list[tuple[float, Callable[[], object]]] = []

    def call_later(self, seconds: float, callback: Callable[[], object]) -> None:
        self.callbacks.append((seconds, callback))

    def run(self) -> list[float]:
        """Call all callbacks, also new ones; return their times."""
        seconds = []
        while self.callbacks:
            delay, callback = self.callbacks.pop(0)
            seconds.append(delay)
            callback()
        return seconds


class FakeServices:
    """Keeps keys, and sends each change to all watches."""

    def __init__(self) -> None:
        self.values: dict[bytes, bytes] = {}
        self.watches: list[Watch] = []
        # Calls for the key "later", which the test answers, and those that were cancelled.
        self.pending: list[Call] = []
        self.cancelled: list[Call] = []
        self.methods: Methods = {
            "KV.Put": self.put,
            "KV.Range": self.range,
            "Watch.Watch": lambda call: Watch(self, call),
            "Lease.LeaseKeepAlive": KeepAlive,
        }

    def put(self, request: PutRequest, call: Call) -> None:
        """Set a key."""
        self.values[request.key] = request.value
        event = Event(kv=KeyValue(key=request.key, value=request.value))
        for watch in self.watches:
            watch.call.send(WatchResponse(events=[event]))
        call.answer(PutResponse(header=ResponseHeader(revision=len(self.values))))

    def range(self, request: RangeRequest, call: Call) -> None:
        """Return one key. Some keys have a meaning."""
        if request.key == b"compacted":
            raise V3Error(*COMPACTED)
        if request.key == b"bug":
            raise RuntimeError("a bug")
        if request.key == b"large":
            kvs = [RangeResponse(kvs=[KeyValue(b"%d" % number)]) for number in range(3)]
            call.answer(Parts("kvs", lambda: [None, RangeResponse(count=3), *[None] * 3, *kvs]))
            return
        if request.key == b"later":
            self.pending.append(call)
            call.on_cancel(lambda: self.cancelled.append(call))
            return
        value = self.values.get(request.key, b"")
        if request.key == b"who":
            value = call.common_name.encode()
        call.answer(RangeResponse(kvs=[KeyValue(key=request.key, value=value)]))


class Watch:
    """A stream of all changes."""

    def __init__(self, services: FakeServices, call: Call) -> None:
        self.services = services
        self.call = call

    def on_message(self, request: WatchRequest) -> None:
        """Create the watch."""
        self.services.watches.append(self)
        self.call.send(WatchResponse(created=True))

    def on_end(self) -> None:
        """Go on."""

    def on_cancel(self) -> None:
        """Stop, perhaps before the first message."""
        if self in self.services.watches:
            self.services.watches.remove(self)


class KeepAlive:
    """Answers each message, and ends when the client does."""

    def __init__(self, call: Call) -> None:
        self.call = call

    def on_message(self, request: LeaseKeepAliveRequest) -> None:
        """Return the ID."""
        self.call.send(LeaseKeepAliveResponse(ID=request.ID))

    def on_end(self) -> None:
        """End the call."""
        self.call.end()

    def on_cancel(self) -> None:
        """Do nothing."""
