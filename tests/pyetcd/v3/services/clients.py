"""Clients that call the services of a simulated cluster directly."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any

import pyetcd.v3.key_files.reading  # noqa: F401  (or virtual time would race its background import)
from pyetcd.audit.log import AuditLog
from pyetcd.base.passwords import Passwords
from pyetcd.config import parse
from pyetcd.http.budget import WINDOW_BYTES, ConnectionBudget
from pyetcd.http.outbox import UNREAD_SECONDS
from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.parts import messages_in, release_pins
from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.protocol.v3_errors import UNAVAILABLE, V3Error
from pyetcd.server.memory.budget import UNLIMITED
from pyetcd.v3.load import Load
from pyetcd.v3.methods import METHODS
from pyetcd.v3.services import create_tokens, methods
from pyetcd.v3.services.auth import V2Root
from pyetcd.v3.services.service import Context
from pyetcd.v3.transport.call import Receiver
from scripts.sim.member import SimulatedMember, SlowPasswords
from tests.pyetcd.http.recorded import Client as Connection
from tests.pyetcd.server.cluster import SimulatedCluster

RESPONSES = {name: row.method.response for name, row in METHODS.items()}


def cut_off(member: SimulatedMember) -> tuple[int, str]:
    """Return the error for a read by a member that has lost the majority."""
    member_id = member.server.member_id
    return UNAVAILABLE, f"etcdserver: member {member_id:x} has no connection to a majority"


class RecordedCall:
    """Implements `pyetcd.v3.transport.call.Call`, and keeps what the client would receive."""

    remote_address = "127.0.0.1:1"
    certificate_serial = ""
    has_certificate = False
    method_name = ""
    has_left = False
    is_patient = False
    budget_bytes = 1 << 40
    patience_seconds = UNREAD_SECONDS

    def __init__(
        self, response: type[Message], metadata: dict[str, str], common_name: str = ""
    ) -> None:
        self.account = Connection(ConnectionBudget()).account
        self.common_name = common_name
        self.messages: list[Any] = []
        # None while the call is open
        self.ended: str | tuple[int, str] | None = None
        self.buffered_bytes = 0
        # What the methods hold
        self.held_bytes = 0
        self._was_dropped = False
        self._response = response
        self._metadata = metadata
        self._canceled: list[Callable[[], None]] = []

    @property
    def is_closed(self) -> bool:
        return self.ended is not None or self.has_left

    @property
    def is_backlogged(self) -> bool:
        return self.buffered_bytes > WINDOW_BYTES and not self.is_closed

    @property
    def has_room(self) -> bool:
        return not self.is_backlogged

    @property
    def is_stalled(self) -> bool:
        return self.is_backlogged

    def hold(self, size: int) -> bool:
        if self.held_bytes + size > self.budget_bytes:
            return False
        self.held_bytes += size
        return True

    def release(self, size: int) -> None:
        self.held_bytes -= size

    def give_up(self, reason: str = "") -> None:
        self.fail(V3Error(UNAVAILABLE, "the client reads too slowly"))
        self._was_dropped = True
        self.cancel()

    def remind(
        self, name: str, owner: str, seconds: int, callback: Callable[[str], None]
    ) -> None: ...

    def metadata(self, name: str) -> str:
        return self._metadata.get(name, "")

    def send(self, message: Message) -> None:
        assert self.ended is None, "a message after the end"
        self.messages.append(self._response.decode(message.encode()))

    def send_large(self, response: Message, done: Callable[[], None]) -> None:
        for message in filter(None, messages_in(response)):
            self.send(message)
        release_pins(response)
        done()

    def answer(self, message: Message) -> None:
        self.send_large(message, self.end)

    def end(self) -> None:
        if not self._was_dropped:
            assert self.ended is None, "a second end"
            self.ended = "OK"

    def fail(self, error: V3Error) -> None:
        assert self.ended is None, "an error after the end"
        self.ended = (error.code, error.message)

    def crash(self, error: Exception) -> None:
        self.fail(V3Error(13, "etcdserver: internal error"))
        raise error

    def on_cancel(self, callback: Callable[[], None]) -> None:
        self._canceled.append(callback)

    def cancel(self) -> None:
        self.has_left = True
        callbacks, self._canceled = self._canceled, []
        for callback in callbacks:
            callback()

    def take(self) -> list[Any]:
        """Return the messages since the last call of this function."""
        messages, self.messages = self.messages, []
        return messages


def set_quota(member: SimulatedMember, quota_bytes: int) -> None:
    budget = member.server.budget
    budget.configured_quota = quota_bytes if quota_bytes >= 0 else UNLIMITED
    budget.limit_to(UNLIMITED, UNLIMITED)


class Client:
    """A client of one member."""

    def __init__(
        self,
        cluster: SimulatedCluster,
        member: SimulatedMember,
        audit: AuditLog | None = None,
        *,
        passwords: Passwords | None = None,
        v2_root: V2Root | None = None,
        **limits: Any,
    ) -> None:
        self.member = member
        self.store = member.v3_state.store
        self.cluster = cluster
        config = replace(parse([], {}), **limits)
        if "quota_bytes" in limits:
            set_quota(member, config.quota_bytes)
        passwords = passwords or SlowPasswords(member.process)
        state = member.v3_state
        context = Context(member.server, state, config, create_tokens(member.server, state, config))
        self.guard = context.guard
        self.methods = methods(context, passwords, str, v2_root, Load(), audit or AuditLog())

    def begin(
        self, name: str, request: Message, common_name: str = "", **metadata: str
    ) -> RecordedCall:
        """Call a method with one request. `common_name` is that of the client's certificate."""
        call = RecordedCall(RESPONSES[name], metadata, common_name)
        call.method_name = name
        method: Any = self.methods[name]
        try:
            method(request, call)
        except V3Error as error:
            call.fail(error)
        return call

    def ask(self, name: str, request: Message, **metadata: str) -> Any:
        """Call a method, and return its response or its error."""
        call = self.begin(name, request, **metadata)
        for _ in range(1000):
            if call.ended is not None:
                return call.messages[0] if call.ended == "OK" else call.ended
            self.cluster.run(0.01)
        raise AssertionError(f"no response to {name}")

    def open(
        self, name: str, common_name: str = "", **metadata: str
    ) -> tuple[RecordedCall, Receiver]:
        """Begin a stream of requests."""
        call = RecordedCall(RESPONSES[name], metadata, common_name)
        method: Any = self.methods[name]
        return call, method(call)


def flood(client: Client, keys: Iterable[bytes]) -> list[RecordedCall]:
    """Begin writes of 10 kB each, all before the first one is applied."""
    return [client.begin("KV.Put", PutRequest(key, bytes(10_000))) for key in keys]
