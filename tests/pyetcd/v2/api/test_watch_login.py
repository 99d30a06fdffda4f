"""A watch lasts as long as its credentials are valid."""

import pytest

from pyetcd.v2.api import watch_login
from pyetcd.v2.commands import CreateUser, DeleteUser, DisableAuth, Set, UpdateUser
from tests.pyetcd.v2.api.auth_world import EVERYTHING, AuthWorld, hash_of
from tests.support.http import Wire

every_kind = pytest.mark.parametrize(
    "query",
    [
        f"wait=true{kind}{more}"
        for kind in ("", "&stream=true")
        for more in ("", "&waitIndex=2&recursive=true")
    ],
)
DELETION = DeleteUser("joe")
SAME_AGAIN = (DELETION, CreateUser("joe", hash_of(b"pw-joe"), ("all",), False))


def watching(query: str) -> tuple[AuthWorld, Wire]:
    world = AuthWorld().with_role("all", *EVERYTHING).with_user("joe", "all").enabled()
    wire = world.begin("GET", f"/v2/keys/a?{query}", who="joe")
    world.settle()
    return world, wire


def write(world: AuthWorld, *values: str) -> None:
    for value in values:
        world.other(Set("/a", value, directory=False, ttl=None, refresh=False))


@every_kind
@pytest.mark.parametrize(
    "changes",
    [
        [DELETION],
        [DELETION, CreateUser("joe", hash_of(b"new"), ("all",), False)],
        [UpdateUser("joe", hash_of(b"new"), (), ())],
    ],
)
def test_watch_is_closed_without_an_event_once_its_password_is_invalid(query, changes):
    world, wire = watching(query)
    for command in changes:
        world.other(command)
    write(world, "secret", "secret")
    world.settle()
    response = wire.settle().response()
    assert (response.body, response.framing) == (b"", "chunked")
    assert world.store.watcher_count == 0


@every_kind
@pytest.mark.parametrize("changes", [SAME_AGAIN, [DisableAuth(), DELETION]])
def test_watch_misses_nothing_while_its_password_is_checked_again(query, changes):
    world, wire = watching(query)
    for command in changes:
        world.other(command)
    world.guard.sessions._sessions.clear()  # The fake hashes have no salt.
    write(world, "one", "two")
    world.settle()
    write(world, "three")
    world.settle()
    sent = wire.settle().sent
    values = [part.partition(b'"')[0] for part in sent.split(b'"node":{"key":"/a","value":"')[1:]]
    assert values == ([b"one", b"two", b"three"] if "stream" in query else [b"one"])


@every_kind
def test_client_may_disconnect_during_the_check(query):
    world, wire = watching(query)
    world.with_user("other").guard.sessions._sessions.clear()
    write(world, "one")
    while world.soon:
        world.soon.pop()()
    assert world.passwords.jobs
    wire.disconnect()
    world.settle()
    assert world.store.watcher_count == 0


def test_stream_is_closed_instead_of_skipping_events(monkeypatch):
    monkeypatch.setattr(watch_login, "CAPACITY", 2)
    world, wire = watching("wait=true&stream=true")
    write(world.with_user("other"), "one", "two", "three")
    world.settle()
    response = wire.settle().response()
    assert (response.body.count(b"\n"), response.framing) == (2, "chunked")


def test_stream_stops_holding_events_once_its_password_has_been_checked(monkeypatch):
    monkeypatch.setattr(watch_login, "CAPACITY", 2)
    world, wire = watching("wait=true&stream=true")
    write(world.with_user("other"), "one")
    world.settle()
    write(world, "two", "three", "four")
    world.settle()
    assert b"four" in wire.settle().sent


@every_kind
def test_password_of_a_closed_watch_is_not_checked_again(query):
    world, wire = watching(query)
    world.other(DELETION)
    write(world, "one")
    wire.disconnect()
    world.settle()
    assert world.passwords.checked == [b"pw-joe"]


@every_kind
@pytest.mark.parametrize("who", ["joe", "joe:wrong"])
def test_password_of_a_watch_is_checked_once_auth_is_enabled(query, who):
    world = AuthWorld().with_role("all", *EVERYTHING).with_user("joe", "all")
    wire = world.begin("GET", f"/v2/keys/a?{query}", who=who)
    write(world.enabled(), "secret")
    world.settle()
    assert (b"secret" in wire.settle().sent) == (who == "joe")
