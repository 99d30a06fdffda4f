"""The traffic of the last minute, by client and key, for `pyetcdctl top`.

Memory use is bounded no matter what clients send, because the sampler limits the number of entries
per second, and keys and user names are truncated.
"""

from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

from pyetcd.base.scheduler import CallLater
from pyetcd.protocol.messages.rpc import TxnRequest, WatchRequest
from pyetcd.v3.transport.call import Call
from pyetcd.v3.transport.sampler import Sampler

WINDOW_SECONDS: Final = 60
MAX_NAME_LENGTH: Final = 128


class Source(NamedTuple):
    """The client and key that traffic is attributed to."""

    user: str
    # The client's `host:port`, or "" for a Unix socket
    address: str
    # The request's key, or b"" if it has none
    key: bytes


class Load:
    """The sampled traffic of one member."""

    def __init__(self) -> None:
        self.sampler = Sampler(self._record)
        # Returns the user who made a call. It must have no side effects, because it runs while
        # commands are being applied.
        self.user_of: Callable[[Call], str] = lambda call: ""
        # One bucket per second, newest last, with estimates of (requests, bytes in, bytes out)
        self.seconds: deque[dict[Source, tuple[float, float, float]]] = deque(maxlen=WINDOW_SECONDS)

    def start(self, call_later: CallLater) -> None:
        """Start a new bucket now and once every second."""
        self.seconds.append({})
        self.sampler.next_second()
        call_later(1, lambda: self.start(call_later))

    def _record(
        self, call: Call, request: object, requests: float, received: float, sent: float
    ) -> None:
        user, key = self.user_of(call)[:MAX_NAME_LENGTH], _key_of(request)[:MAX_NAME_LENGTH]
        source, second = Source(user, call.remote_address, key), self.seconds[-1]
        old = second.get(source, (0.0, 0.0, 0.0))
        second[source] = old[0] + requests, old[1] + received, old[2] + sent


def _key_of(request: object) -> bytes:
    """Return a request's first key, or the name of its lock or election; otherwise b""."""
    while isinstance(request, TxnRequest):
        if request.compare:
            return request.compare[0].key
        if not request.success:
            return b""
        operation = request.success[0]
        request = (
            operation.request_range
            or operation.request_put
            or operation.request_delete_range
            or operation.request_txn
        )
    if isinstance(request, WatchRequest):
        request = request.create_request
    key = getattr(request, "key", None) or getattr(request, "name", None)
    return key if isinstance(key, bytes) else b""
