"""The replicated state of the v2 API: keys and users, changed by the commands of the log.

Every member executes the same commands at the same cluster times, and comes to the same state.
"""

from collections.abc import Callable, Iterator
from itertools import chain
from typing import Any, Final, TypeAlias, get_args

import msgpack

from pyetcd.errors import EtcdError
from pyetcd.scheduler import Steps
from pyetcd.server.commands import BadCommand
from pyetcd.server.readers import Interrupt, PastReader
from pyetcd.v2.commands import (
    AuthCommand,
    CompareAndDelete,
    CompareAndSwap,
    Create,
    CreateInOrder,
    Delete,
    KeyCommand,
    Set,
    Ttl,
    Update,
    ttl_expiration,
)
from pyetcd.v2.store import Event, Expiration, Store
from pyetcd.v2.users import AuthError, BadAuth, V2Auth, Written, growth

# The event of a write; the changed user or role, or None if it was deleted; or the refusal.
Result: TypeAlias = Event | Written | EtcdError | AuthError | None

_KEY_COMMANDS: Final = frozenset(get_args(KeyCommand))


class V2State:
    """`pyetcd.server.apply.ApiState` of the v2 API."""

    def __init__(self) -> None:
        self.store = Store()
        self.auth = V2Auth(self.store.advance_index)
        self.commands = _KEY_COMMANDS | frozenset(get_args(AuthCommand))

    @property
    def auth_revision(self) -> int:
        """The revision of users and roles; 0 while auth is disabled."""
        return self.auth.revision_in_force

    @property
    def size(self) -> int:
        """The bytes that count towards the quota."""
        return self.store.size + self.auth.size

    @property
    def copied_size(self) -> int:
        """The bytes that a snapshot copies in one piece: those of users and roles."""
        return self.auth.size

    @property
    def history_size(self) -> int:
        """The bytes of the recent events."""
        return self.store.events.size

    def needs_space(self, command: Any) -> bool:
        """Return whether a command can enlarge the state."""
        if isinstance(command, (Set, Update, CompareAndSwap)):
            return not command.refresh
        return isinstance(command, (Create, CreateInOrder)) or growth(command) > 0

    def check_command(self, command: Any) -> None:
        """Raise BadCommand if the command has a path that no key can have."""
        if type(command) in _KEY_COMMANDS:
            path = command[0]
            if path != "/" and (path[:1] != "/" or path[-1] == "/" or "//" in path):
                raise BadCommand(f"{path!r:.60} is not the path of a key")

    def execute(self, command: Any, now: int, user: str = "") -> Result:
        try:
            return self._execute(command, now)
        except (EtcdError, AuthError) as error:
            # A traceback would lead to the callers, which keep the result: a reference cycle.
            return error.with_traceback(None)

    def _execute(self, command: KeyCommand | AuthCommand, now: int) -> Event | Written | None:
        store = self.store
        match command:
            case Set(path, value, directory, ttl, refresh):
                expiration = _expiration(ttl, now)
                return store.set(
                    path, value, now, directory=directory, expiration=expiration, refresh=refresh
                )
            case CompareAndSwap(path, value, prev_value, prev_index, ttl, refresh):
                return store.compare_and_swap(
                    path,
                    value,
                    now,
                    prev_value=prev_value,
                    prev_index=prev_index,
                    expiration=_expiration(ttl, now),
                    refresh=refresh,
                )
            case Create(path, value, directory, ttl):
                expiration = _expiration(ttl, now)
                return store.create(path, value, now, directory=directory, expiration=expiration)
            case CreateInOrder(path, value, directory, ttl):
                expiration = _expiration(ttl, now)
                return store.create_in_order(
                    path, value, now, directory=directory, expiration=expiration
                )
            case Update(path, value, ttl, refresh):
                expiration = _expiration(ttl, now)
                return store.update(path, value, now, expiration=expiration, refresh=refresh)
            case Delete(path, directory, recursive):
                return store.delete(path, now, directory=directory, recursive=recursive)
            case CompareAndDelete(path, prev_value, prev_index):
                return store.compare_and_delete(
                    path, now, prev_value=prev_value, prev_index=prev_index
                )
            case _:
                return self.auth.execute(command)

    def outcome(self, result: object) -> tuple[int, str]:
        """Return what the consistency check digests for this result.

        Equal states of two members give equal values. After a change here, raise DIGEST_VERSION.
        The values cover the store's index, and the replaced value or the error code.
        """
        index = self.store.index
        if type(result) is Event:
            replaced = result.prev_node
            if replaced is not None:
                value = replaced.value or ""
                return index * 31 + replaced.modified_index + len(value), value
        elif isinstance(result, EtcdError):
            return index + (result.code << 16), ""
        return index, ""

    def on_membership_changed(self, hidden_keys: int) -> None:
        """Advance the store's index, because etcd keeps the members in hidden keys."""
        for _ in range(hidden_keys):
            self.store.advance_index()

    # ------------------------------------------------------------------------------- expiration

    def next_expiration(self) -> int | None:
        """Return the cluster time at which the first key expires; None if no key does."""
        return self.store.next_expiration()

    def expire(self, now: int, limit: int) -> None:
        self.store.expire(now, limit)

    # -------------------------------------------------------------------------------- snapshots

    def add_reader(self, interrupt: Interrupt) -> PastReader:
        return self.store.add_reader(interrupt)

    def capture(self) -> Iterator[bytes]:
        return chain(self.auth.capture(), self.store.capture().encode())

    def restore_in_steps(self, chunks: Iterator[bytes]) -> Steps[Callable[[], None]]:
        """Decode the chunks of a capture; return a function that replaces the state.

        Raises ValueError.
        """
        try:
            chunk = next(filter(None, chunks), b"")
            value = msgpack.unpackb(chunk, unicode_errors="surrogateescape")
        except (ValueError, TypeError, msgpack.UnpackException) as error:
            raise BadAuth(f"no users: {error}") from error
        auth = V2Auth.decode(value)
        store = yield from Store.restore_in_steps(chunks)

        def install() -> None:
            self.auth.install(auth)
            # Last, because watchers receive the events that they have missed.
            self.store.install(store)

        return install


def _expiration(ttl: Ttl | None, now: int) -> Expiration | None:
    if ttl is None:
        return None
    seconds, wall_time = ttl
    return Expiration(ttl_expiration(seconds, now), ttl_expiration(seconds, wall_time))
