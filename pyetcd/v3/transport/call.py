"""The interface between the services of the v3 API and the servers that transport their messages.

    def put(request: PutRequest, call: Call) -> None      # one request, one response
    def watch(call: Call) -> Receiver                     # a stream of requests

A method is a plain function. It answers during its call or later, so there is no task per request.
It can also raise `V3Error`.
"""

from collections.abc import Callable
from typing import Any, Final, Protocol, TypeAlias

from pyetcd.http.budget import Account
from pyetcd.v3.errors import TOO_MANY_REQUESTS, V3Error
from pyetcd.v3.messages import Message


class Call(Protocol):
    """One request of a client. After the call has ended, responses and errors are ignored."""

    # How long the client may read nothing of a large response. Set it before the first message.
    patience_seconds: int

    @property
    def account(self) -> Account:
        """What the client's connection is charged for."""

    @property
    def remote_address(self) -> str:
        """The client's `host:port`, for the log."""

    @property
    def common_name(self) -> str:
        """The common name of the client's certificate; "" without a verified one."""

    @property
    def has_left(self) -> bool:
        """Whether the client no longer waits for the answer."""

    def crash(self, error: Exception) -> None:
        """Report a bug that prevents the answer, and end the call."""

    @property
    def is_closed(self) -> bool:
        """Whether the call has ended, or its answer cannot reach the client any more."""

    @property
    def is_backlogged(self) -> bool:
        """Whether the client should read the messages that it was sent before it gets more."""

    @property
    def has_room(self) -> bool:
        """Whether the next message of a large response may follow. If not, its timeout runs."""

    @property
    def is_stalled(self) -> bool:
        """Whether the client has stopped reading the response."""

    def give_up(self, reason: str) -> None:
        """Fail a response that its client reads too slowly, and log that the client `reason`."""

    def hold(self, size: int) -> bool:
        """Charge the client for memory until `release` or the end of the call.

        Returns False if that exceeds its budget. Most methods use `charge` instead.
        """

    def release(self, size: int) -> None:
        """Give back what `hold` has charged."""

    def metadata(self, name: str) -> str:
        """Return a header of the request, such as "token"; "" if it is missing."""

    def remind(self, name: str, seconds: int, callback: Callable[[str], None]) -> None:
        """Let `callback` be called with a name every so many seconds while the client is connected.

        A connection has few reminders, and drops the oldest one. Connections of HTTP/1.1 have none,
        because they end when they are idle.
        """

    def send(self, message: Message) -> None:
        """Send one message of a stream."""

    def send_large(self, response: Message, done: Callable[[], None]) -> None:
        """Send a large message of a stream as the client reads it, and call `done`.

        Messages that are sent meanwhile follow it. `done` is also called if the call ends first.
        """

    def answer(self, message: Message) -> None:
        """Send the only message, and end the call."""

    def end(self) -> None:
        """End a stream without an error."""

    def fail(self, error: V3Error) -> None:
        """End the call with an error."""

    def on_cancel(self, callback: Callable[[], None]) -> None:
        """Let `callback` be called if the client leaves before the end of the call.

        A write must not use this, because it is executed all the same.
        """


class Receiver(Protocol):
    """Receives the messages of a client that sends a stream of them."""

    def on_message(self, request: Any) -> None:
        """Handle the next message."""

    def on_end(self) -> None:
        """Handle the end of the client's messages. The answers can go on."""

    def on_cancel(self) -> None:
        """Handle a client that has left."""


UnaryMethod: TypeAlias = Callable[[Any, Call], None]
StreamMethod: TypeAlias = Callable[[Call], Receiver]
# The methods that a server offers, by their names in `METHODS`, such as "KV.Range"
Methods: TypeAlias = dict[str, UnaryMethod | StreamMethod]

# What a copy of a list counts for each item that exists anyway
REFERENCE_BYTES: Final = 16


def charge(call: Call, size: int) -> None:
    """Charge a client for memory that its call holds. Raises V3Error if that exceeds its budget."""
    if not call.hold(size):
        raise V3Error(*TOO_MANY_REQUESTS)


def charge_work(call: Call, size: int) -> None:
    """Like `charge`, for a search or similar work, which is refused before the budget is full."""
    if not call.account.can_spare(size):
        raise V3Error(*TOO_MANY_REQUESTS)
    charge(call, size)
