"""Commands of the log change keys, users and roles. `store/` and `test_users.py` have the rules."""

import pytest

from pyetcd.protocol.v2_errors import CompareFailed
from pyetcd.server.commands import BadCommand, Command, check_command
from pyetcd.v2.commands import (
    CompareAndDelete,
    CompareAndSwap,
    Create,
    CreateInOrder,
    Delete,
    DeleteUser,
    Set,
    Ttl,
    Update,
)
from pyetcd.v2.state import V2State
from pyetcd.v2.store import Event
from pyetcd.v2.users import AuthError

# 2016-01-26, in nanoseconds since the epoch.
NOW = 1_453_748_462_000_000_000
SECOND = 1_000_000_000
TTL = Ttl(5, NOW)


def execute(state: V2State, command: Command) -> Event:
    event = state.execute(command, NOW)
    assert isinstance(event, Event), event
    return event


@pytest.mark.parametrize(
    ("command", "action", "value"),
    [
        (Set("/k", "new", False, TTL, False), "set", "new"),
        (Set("/dir", "", True, TTL, False), "set", None),
        (Set("/k", "", False, TTL, True), "set", "old"),
        (Create("/new", "new", False, TTL), "create", "new"),
        (Create("/dir", "", True, TTL), "create", None),
        (CreateInOrder("/queue", "new", False, TTL), "create", "new"),
        (CreateInOrder("/queue", "", True, TTL), "create", None),
        (Update("/k", "new", TTL, False), "update", "new"),
        (Update("/k", "", TTL, True), "update", "old"),
        (CompareAndSwap("/k", "new", "old", 1, TTL, False), "compareAndSwap", "new"),
        (CompareAndSwap("/k", "", "old", 0, TTL, True), "compareAndSwap", "old"),
    ],
)
def test_write_uses_all_fields_of_its_command(command: Command, action: str, value: str | None):
    state = V2State()
    state.execute(Set("/k", "old", False, None, False), NOW)
    event = execute(state, command)
    assert event.node is not None
    assert (event.action, event.node.value) == (action, value)
    assert event.node.expiration == (NOW + 5 * SECOND, NOW + 5 * SECOND)


@pytest.mark.parametrize(
    ("command", "action"),
    [
        (Delete("/k", False, False), "delete"),
        (Delete("/empty", True, False), "delete"),
        (Delete("/full", False, True), "delete"),
        (CompareAndDelete("/k", "old", 1), "compareAndDelete"),
    ],
)
def test_removal_uses_all_fields_of_its_command(command: Command, action: str):
    state = V2State()
    for path, is_directory in (("/k", False), ("/empty", True), ("/full/k", False)):
        state.execute(Set(path, "old", is_directory, None, False), NOW)
    event = execute(state, command)
    assert (event.action, event.node) == (action, None)


def test_refusal_is_a_result():
    state = V2State()
    state.execute(Set("/k", "old", False, None, False), NOW)
    for command in (CompareAndSwap("/k", "", "x", 0, None, False), CompareAndDelete("/k", "", 9)):
        assert isinstance(state.execute(command, NOW), CompareFailed)
    assert isinstance(state.execute(DeleteUser("nobody"), NOW), AuthError)


@pytest.mark.parametrize("path", ["", "a", "/a/", "/a//b"])
def test_command_with_an_unclean_path_is_refused(path: str):
    check_command(Delete("/", True, True))
    with pytest.raises(BadCommand, match="is not a valid key path"):
        check_command(Delete(path, True, True))


@pytest.mark.parametrize("wrong_seconds", [-1_400_000_000, 0, 10**9])
def test_ttl_does_not_depend_on_wall_clocks(wrong_seconds: int):
    """A machine without a battery starts in 1970. Clients see the expiration by its clock."""
    wall_time = NOW + wrong_seconds * SECOND
    event = execute(V2State(), Set("/a", "1", False, Ttl(10, wall_time), False))
    assert event.node is not None
    assert event.node.expiration == (NOW + 10 * SECOND, wall_time + 10 * SECOND)
    assert b'"ttl":10,' in event.body()


@pytest.mark.parametrize("limit", range(3))
def test_expiry_removes_no_more_keys_than_its_limit(limit: int):
    """Members of all releases must stop at the same key."""
    state = V2State()
    for path in ("/a", "/b", "/c"):
        execute(state, Set(path, "", False, TTL, False))
    state.expire(NOW + 5 * SECOND, limit)
    assert state.store.node_count == 3 - limit
