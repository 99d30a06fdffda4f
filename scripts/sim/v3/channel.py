"""The interface that v3 clients use to call a member, and the Go client's retry rules."""

from collections.abc import Callable
from typing import Any, Final, Protocol, TypeAlias

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.rpc import WatchCreateRequest, WatchResponse
from pyetcd.protocol.v3_errors import CANCELED, DEADLINE_EXCEEDED, UNAVAILABLE, V3Error
from raft.sim import MILLISECOND

# The Go client's pause between attempts, and its maximum number of attempts
RETRY_US: Final = 25 * MILLISECOND
MAX_ATTEMPTS: Final = 100
_NEVER_SENT: Final = ("there is no address available", "there is no connection available")

# A callback that receives a response or a V3Error.
OnAnswer: TypeAlias = Callable[[Any], None]


class Channel(Protocol):
    """The v3 API of one member, simulated or real."""

    def ask(self, name: str, request: Message, on_answer: OnAnswer) -> None:
        """Call a method such as "KV.Put". `on_answer` is called exactly once, asynchronously."""

    def watch(
        self,
        request: WatchCreateRequest,
        on_response: Callable[[WatchResponse], None],
        on_end: Callable[[], None],
    ) -> Callable[[], None]:
        """Start a watch, and return a function that cancels it.

        Calls `on_end` if the member or the network closes the watch.
        """


Find: TypeAlias = Callable[[], Channel | None]


def is_retried(name: str, response: object) -> bool:
    """Return whether etcd's Go client would retry a call to `name` after this response.

    Unlike the Go client, we don't retry a lease request that was sent and failed with UNAVAILABLE,
    because a retry would leave the checker unable to tell how long the lease must live.
    """
    if not isinstance(response, V3Error):
        return False
    if response.code == UNAVAILABLE:
        return name == "KV.Range" or response.message in _NEVER_SENT
    return response.code in (CANCELED, DEADLINE_EXCEEDED)
