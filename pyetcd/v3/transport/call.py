"""The interface between the v3 services and the transports that carry their messages.

    def put(request: PutRequest, call: Call) -> None      # one request, one response
    def watch(call: Call) -> Receiver                     # a stream of requests

A method is a plain function rather than a coroutine, which avoids creating a task per request. The
method may respond before it returns, respond later, or raise `V3Error`.
"""

from collections.abc import Callable
from typing import Any, Final, Protocol, TypeAlias

from pyetcd.base.scheduler import Client, Recipient
from pyetcd.http.budget import Account
from pyetcd.protocol.messages import Message
from pyetcd.protocol.v3_errors import TOO_MANY_REQUESTS, UNAVAILABLE, V3Error


class Call(Client, Recipient, Protocol):
    """One RPC from a client.

    Once the call has finished, its memory is released and further responses and errors are ignored.
    """

    # How long the client may stall while reading a large response. Set this before sending data.
    patience_seconds: int

    @property
    def account(self) -> Account:
        """The memory account of the client's connection."""

    @property
    def method_name(self) -> str:
        """The method that the client called, such as "KV.Range"."""

    @property
    def certificate_serial(self) -> str:
        """The serial number of the connection's client certificate, or "" if there is none."""

    @property
    def common_name(self) -> str:
        """The common name of the client's verified certificate, or "" if there is none."""

    @property
    def has_certificate(self) -> bool:
        """Whether the client itself, rather than a proxy, has presented a verified certificate."""

    @property
    def is_backlogged(self) -> bool:
        """Whether the client has so much left to read that further messages should wait."""

    @property
    def is_stalled(self) -> bool:
        """Whether the client has stopped reading the response."""

    def give_up(self, reason: str) -> None:
        """Fail the call because its client reads too slowly.

        `reason` completes the sentence "the client ...", as in "has fallen too far behind".
        """

    def metadata(self, name: str) -> str:
        """Return a request header such as "token", or "" if it is missing."""

    def remind(self, name: str, owner: str, seconds: int, callback: Callable[[str], None]) -> None:
        """Call `callback(name)` at the given interval while the client is connected.

        A name that is new to a Go client's connection cancels the other callbacks of its `owner`,
        until a later call asks for one of them again. Only the first request of each call counts.

        Each connection keeps a limited number of these callbacks, and evicts the oldest. This
        method does nothing on the JSON gateway, because idle HTTP/1.1 connections are closed.
        """

    def send(self, message: Message) -> None:
        """Send one message of a stream."""

    def send_large(self, response: Message, done: Callable[[], None]) -> None:
        """Send a large stream message at the client's pace, and then call `done`.

        Later messages are queued until this one has been sent. `done` is called even if the stream
        is closed before then.
        """

    def answer(self, message: Message) -> None:
        """Send the response of a unary call and finish the call."""

    def end(self) -> None:
        """Finish a stream successfully."""

    def fail(self, error: V3Error) -> None:
        """Finish the call with an error."""

    def on_cancel(self, callback: Callable[[], None]) -> None:
        """Register a callback for when the client cancels the call or disconnects.

        Methods that modify data must not use this, because a write runs even if its client leaves.
        """


class Receiver(Protocol):
    """Receives the messages of a client-streaming call."""

    def on_message(self, request: Any) -> None:
        """Handle the next message."""

    def on_end(self) -> None:
        """Handle the end of the request stream. Responses may still be sent."""

    def on_cancel(self) -> None:
        """Handle a cancellation or disconnect by the client."""


UnaryMethod: TypeAlias = Callable[[Any, Call], None]
StreamMethod: TypeAlias = Callable[[Call], Receiver]
# The methods that a server offers, by their names in `METHODS`, such as "KV.Range"
Methods: TypeAlias = dict[str, UnaryMethod | StreamMethod]

# UNAVAILABLE tells the client that it can retry, for example by resuming its watch.
READS_TOO_SLOWLY: Final = (UNAVAILABLE, "the client reads too slowly")
# The memory charged per item for a list that only references existing objects
REFERENCE_BYTES: Final = 16


def charge(call: Call, size: int) -> None:
    """Charge the client for memory that `call` holds. Raises V3Error if the budget is exceeded."""
    if not call.hold(size):
        raise V3Error(*TOO_MANY_REQUESTS)


def charge_work(call: Call, size: int) -> None:
    """Charge for costly work such as a search, refusing sooner than `charge` if memory is low."""
    if not call.account.admit_for_host(size):
        raise V3Error(*TOO_MANY_REQUESTS)
    charge(call, size)
