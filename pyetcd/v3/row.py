"""The columns of the table in `methods.py`, and the values that they can have."""

from collections.abc import Callable, Iterable
from enum import Enum
from typing import Any, NamedTuple

from pyetcd.audit.classes import Audit
from pyetcd.protocol.messages import Message, Method
from pyetcd.protocol.messages.services import SERVICES
from pyetcd.v3.machine.permissions import Rule

_DEFINED = {method.name: method for method in SERVICES.values()}


class Proto(Enum):
    """Marks a method whose messages and paths are defined in `pyetcd/protocol/proto`."""

    PROTO = 1


class Json(NamedTuple):
    """The messages and path of an extension method, which only the JSON gateway serves.

    Paths under /ui/ exist only while the web UI is enabled.
    """

    request: type[Message]
    response: type[Message]
    path: str


class JsonOrGet(Json):
    """Like `Json`, for a method that takes no arguments and also accepts GET requests."""


class Unchecked(Enum):
    """Why a method has no permission rule."""

    # Anyone may call it, even without logging in.
    PUBLIC = 1
    # The method only calls other methods on the client's behalf, and their rules apply.
    DELEGATED = 2


class Touches(Enum):
    """What a method reads or changes.

    As in etcd, only methods marked NEITHER accept a signed token that was issued before a password
    change. They include LeaseKeepAlive, so leases don't expire while their holder logs in again.
    """

    # Key names or values
    KEYS = 1
    # State that only root may see or change, such as users, members and alarms
    ADMIN = 2
    NEITHER = 3


class Effect(Enum):
    """Whether a method changes anything. `client/idempotence.py` must list the reads."""

    READS = 1
    WRITES = 2


class Served(Enum):
    """Which members serve a method. Only STARTING methods run before a member has caught up."""

    VOTERS = 1
    # Voters, even while they are still starting
    STARTING = 2
    # Voters and learners
    LEARNERS = 3
    # Voters, and learners if the request has `serializable` set
    LEARNERS_IF_STALE = 4


class Lifetime(Enum):
    """Whether a call completes on its own."""

    FINITE = 1
    # The call can wait indefinitely, so it is cancelled on client disconnect or member shutdown.
    ENDLESS = 2


class Row(NamedTuple):
    """The definition of one method. No column has a default, so none can be forgotten."""

    name: str
    messages: Proto | Json
    # The handler, as "service.function". `services/__init__.py` lists the services.
    function: str
    # The rule for users without the root role
    permission: Rule | Unchecked
    touches: Touches
    # A fixed effect, or a function that returns whether a given request is read-only
    effect: Effect | Callable[[Any], bool]
    served: Served
    lifetime: Lifetime
    # What the audit log records. A request that `effect` finds to be read-only counts as KEYS.
    audit: Audit

    @property
    def method(self) -> Method:
        """The messages and paths, in the form that the transports use."""
        if isinstance(self.messages, Json):
            request, response, path = self.messages
            return Method(request, response, (path,), name=self.name)
        return _DEFINED[self.name]

    def only_reads(self, request: Message) -> bool:
        effect = self.effect
        return effect is Effect.READS if isinstance(effect, Effect) else effect(request)


def by_name(*rows: Row) -> dict[str, Row]:
    """Index the table. Raises ValueError unless each method has exactly one row."""
    table = {row.name: row for row in rows}
    defined = {row.name for row in rows if row.messages is Proto.PROTO}
    if wrong := defined ^ _DEFINED.keys():
        raise ValueError(
            f"{sorted(wrong)} must be in both pyetcd/protocol/proto and the method table"
        )
    if len(table) < len(rows):
        raise ValueError("two rows of the method table have the same name")
    return table


def by_request(rows: Iterable[Row]) -> dict[type[Message], Row]:
    """Map each request class to the first row that uses it, for permission lookups.

    Raises ValueError if rows that share a request class differ in `permission` or `touches`.
    """
    found: dict[type[Message], Row] = {}
    for row in rows:
        first = found.setdefault(row.method.request, row)
        if (first.permission, first.touches) != (row.permission, row.touches):
            raise ValueError(
                f"{row.name} is guarded differently from {first.name},"
                " so it needs a request class of its own"
            )
    return found
