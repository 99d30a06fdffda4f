"""The replicated state of the v2 API (keys and users), and the commands that change it.

Every member executes the same commands at the same cluster times, and so reaches the same state.
"""

from collections.abc import Callable, Iterator
from itertools import chain
from typing import Any, Final

import msgpack

from pyetcd.base.scheduler import Steps
from pyetcd.protocol.v2_errors import EtcdError
from pyetcd.server.commands import BadCommand, declare
from pyetcd.server.declarations import NO_ALARM, NOSPACE, CommandRow
from pyetcd.server.memory.readers import Pin
from pyetcd.server.memory.sizes import text_size
from pyetcd.v2 import commands
from pyetcd.v2.commands import Ttl, ttl_expiration
from pyetcd.v2.store import Event, Expiration, Store
from pyetcd.v2.store.node import NODE_BYTES
from pyetcd.v2.store.tree import MAX_DEPTH
from pyetcd.v2.users import AuthError, BadAuth, V2Auth, size_of


class V2State:
    """The v2 implementation of `pyetcd.server.apply.ApiState`."""

    def __init__(self) -> None:
        self.store = Store()
        self.auth = V2Auth(self.store.advance_index)
        self.commands = _COMMANDS

    @property
    def revision(self) -> int:
        return self.store.index

    @property
    def auth_revision(self) -> int:
        return self.auth.revision_in_force

    @property
    def size(self) -> int:
        return self.store.size + self.auth.size

    @property
    def copied_size(self) -> int:
        return self.auth.size

    @property
    def overcounted_size(self) -> int:
        return self.store.overcounted_size

    @property
    def history_size(self) -> int:
        return self.store.events.size

    @property
    def command_version(self) -> int:
        return 1

    @property
    def pinned_size(self) -> int:
        return 0

    def execute(self, command: Any, now: int, user: str = "") -> Any:
        try:
            return _COMMANDS[type(command)].apply(self, command, now, user)
        except (EtcdError, AuthError) as error:
            # Drop the traceback, which would form a reference cycle through the callers' frames.
            return error.with_traceback(None)

    def outcome(self, result: object) -> tuple[int, str]:
        """Return the number and string that represent `result` in the consistency digest.

        The pair is derived from the store's index and from either the replaced value or the error
        code. Increment DIGEST_VERSION if you change this computation.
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

    def start_branch(self, revision: int, now: int, clock: int) -> None:
        self.store.skip_to(revision)

    def on_membership_changed(self, hidden_keys: int) -> None:
        """Advance the store's index once for each hidden member key that etcd would write."""
        for _ in range(hidden_keys):
            self.store.advance_index()

    # ------------------------------------------------------------------------------- expiration

    def next_expiration(self) -> int | None:
        return self.store.next_expiration()

    def expire(self, now: int, limit: int) -> None:
        self.store.expire(now, limit)

    # -------------------------------------------------------------------------------- snapshots

    def pin(self) -> Pin:
        return self.store.pin()

    def capture(self) -> Iterator[bytes]:
        return chain(self.auth.capture(), self.store.capture().encode())

    def restore_in_steps(self, chunks: Iterator[bytes]) -> Steps[Callable[[], None]]:
        try:
            chunk = next(filter(None, chunks), b"")
            value = msgpack.unpackb(chunk, unicode_errors="surrogateescape")
        except (ValueError, TypeError, msgpack.UnpackException) as error:
            raise BadAuth(f"invalid auth state: {error}") from error
        auth = V2Auth.decode(value)
        store = yield from Store.restore_in_steps(chunks)

        def install() -> None:
            self.auth.install(auth)
            # Install the store last: that notifies watchers, which must see fully restored state.
            self.store.install(store)

        return install


def _expiration(ttl: Ttl | None, now: int) -> Expiration | None:
    if ttl is None:
        return None
    seconds, wall_time = ttl
    return Expiration(ttl_expiration(seconds, now), ttl_expiration(seconds, wall_time))


# ----------------------------------------------------------------------------------------- commands


def _set(state: V2State, command: commands.Set, now: int, user: str) -> Event:
    path, value, directory, ttl, refresh = command
    return state.store.set(
        path, value, now, directory=directory, expiration=_expiration(ttl, now), refresh=refresh
    )


def _create(state: V2State, command: commands.Create, now: int, user: str) -> Event:
    path, value, directory, ttl = command
    expiry = _expiration(ttl, now)
    return state.store.create(path, value, now, directory=directory, expiration=expiry)


def _append(state: V2State, command: commands.CreateInOrder, now: int, user: str) -> Event:
    path, value, directory, ttl = command
    expiry = _expiration(ttl, now)
    return state.store.create_in_order(path, value, now, directory=directory, expiration=expiry)


def _update(state: V2State, command: commands.Update, now: int, user: str) -> Event:
    path, value, ttl, refresh = command
    return state.store.update(path, value, now, expiration=_expiration(ttl, now), refresh=refresh)


def _swap(state: V2State, command: commands.CompareAndSwap, now: int, user: str) -> Event:
    path, value, previous, index, ttl, refresh = command
    expiry = _expiration(ttl, now)
    return state.store.compare_and_swap(
        path, value, now, prev_value=previous, prev_index=index, expiration=expiry, refresh=refresh
    )


def _delete(state: V2State, command: commands.Delete, now: int, user: str) -> Event:
    path, directory, recursive = command
    return state.store.delete(path, now, directory=directory, recursive=recursive)


def _delete_if(state: V2State, command: commands.CompareAndDelete, now: int, user: str) -> Event:
    path, previous, index = command
    return state.store.compare_and_delete(path, now, prev_value=previous, prev_index=index)


def _auth(method: Callable[..., object]) -> Callable[[V2State, Any, int, str], object]:
    """Return a handler that passes the fields of a command to a method of `V2Auth`."""
    return lambda state, command, now, user: method(state.auth, *command)


def _check_path(command: Any) -> None:
    path = command.path
    if path != "/" and (path[:1] != "/" or path[-1] == "/" or "//" in path):
        raise BadCommand(f"{path!r:.60} is not a valid key path")


def _key_size(command: Any) -> int:
    return text_size(command.path) + text_size(command.value)


def _unless_refresh(command: Any) -> int:
    return 0 if command.refresh else _key_size(command)


def _with_parents(command: Any) -> int:
    """Return the most that a key adds with its directories, each of which stores its path."""
    parents: int = command.path.count("/") - 1
    path_size = text_size(command.path)
    # A path that is too deep creates nothing, and must not raise NOSPACE.
    directories = parents * (NODE_BYTES + path_size) if parents < MAX_DEPTH else 0
    return directories + path_size + text_size(command.value)


# fmt: off
_COMMANDS: Final = declare(
    # Columns: number, class, command version, handler, validator, size estimate, blocking alarms
    CommandRow(1, commands.Set, 1, _set, _check_path,
        lambda command: 0 if command.refresh else _with_parents(command), NOSPACE),
    CommandRow(2, commands.Create, 1, _create, _check_path, _with_parents, NOSPACE),
    CommandRow(3, commands.CreateInOrder, 1, _append, _check_path, _with_parents, NOSPACE),
    CommandRow(4, commands.Update, 1, _update, _check_path, _unless_refresh, NOSPACE),
    CommandRow(5, commands.CompareAndSwap, 1, _swap, _check_path, _unless_refresh, NOSPACE),
    CommandRow(6, commands.Delete, 1, _delete, _check_path, None, NO_ALARM),
    CommandRow(7, commands.CompareAndDelete, 1, _delete_if, _check_path, None, NO_ALARM),

    CommandRow(12, commands.CreateUser, 1, _auth(V2Auth.create_user), None, size_of, NOSPACE),
    CommandRow(13, commands.UpdateUser, 1, _auth(V2Auth.update_user),
        None, lambda command: size_of(command.grant), NOSPACE),
    CommandRow(14, commands.DeleteUser, 1, _auth(V2Auth.delete_user), None, None, NO_ALARM),
    CommandRow(15, commands.CreateRole, 1, _auth(V2Auth.create_role), None, size_of, NOSPACE),
    CommandRow(16, commands.UpdateRole, 1, _auth(V2Auth.update_role),
        None, lambda command: size_of((command.grant_read, command.grant_write)), NOSPACE),
    CommandRow(17, commands.DeleteRole, 1, _auth(V2Auth.delete_role), None, None, NO_ALARM),
    CommandRow(18, commands.EnableAuth, 1, _auth(V2Auth.enable), None, None, NO_ALARM),
    CommandRow(19, commands.DisableAuth, 1, _auth(V2Auth.disable), None, None, NO_ALARM),
    parts=(Ttl,),
)
# fmt: on
