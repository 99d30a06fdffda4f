"""Past revisions, members, users and roles, at pyetcd and at a real etcd."""

from collections.abc import Iterator

import pytest

from pyetcd.client import Client, Compare, Get, Member, Permission, Refused
from pyetcd.testing import Server
from tests.pyetcd.client.v3.servers import SERVERS, command_of


@pytest.fixture(params=SERVERS, scope="module")
def server(request: pytest.FixtureRequest) -> Iterator[Server]:
    with Server(command=command_of(request.param)) as etcd:
        yield etcd


@pytest.mark.slow
def test_past_revisions_can_be_read_until_they_are_compacted(server: Server) -> None:
    client = server.client
    first = client.put("a", "1")
    client.put("a/b", "1")
    last = client.put("a", "2")
    past = client.get("a", revision=first)
    assert past is not None
    assert past.value == b"1"
    listing = client.get_prefix("a", revision=first)
    assert (listing.revision, [kv.key for kv in listing.kvs]) == (first, ["a"])
    assert client.get_range("a", "b", revision=first) == listing
    client.compact(last)
    with pytest.raises(Refused, match="required revision has been compacted"):
        client.get("a", revision=first)


@pytest.mark.slow
def test_status_describes_a_member(server: Server) -> None:
    client = server.client
    revision = client.put("a", "1")
    status = client.status(server.url)
    assert status == client.status()
    assert status.leader == status.member_id
    assert status.revision == revision
    assert status.version.startswith("3.")
    assert status.db_size > 0
    assert (status.is_learner, status.errors) == (False, ())


@pytest.mark.slow
def test_members_are_added_changed_and_removed(server: Server) -> None:
    client = server.client
    (own,) = client.member_list()
    assert own.id == client.status().member_id
    assert own.client_urls == (server.url,)
    added = client.member_add(["http://127.0.0.1:1"], is_learner=True)
    assert added == Member(added.id, "", ("http://127.0.0.1:1",), (), is_learner=True)
    # etcd responds to a membership change before it is ready for the next one, which it then drops.
    client.put("barrier", "")
    client.member_update(added.id, "http://127.0.0.1:2")
    assert {member.peer_urls for member in client.member_list()} == {
        own.peer_urls,
        ("http://127.0.0.1:2",),
    }
    with pytest.raises(Refused, match="can only promote a learner member which is in sync"):
        client.member_promote(added.id)
    client.put("barrier", "")
    client.member_remove(added.id)
    assert client.member_list() == (own,)


@pytest.mark.slow
def test_users_have_the_permissions_of_their_roles(server: Server) -> None:
    client = server.client
    client.role_add("reader")
    client.role_grant_permission("reader", "read", "config/", prefix=True)
    client.role_grant_permission("reader", "readwrite", "own")
    assert set(client.role_get("reader")) == {
        Permission("read", "config/", "config0"),
        Permission("readwrite", "own"),
    }
    client.user_add("ann", "old")
    client.user_grant_role("ann", "reader")
    client.user_passwd("ann", "new")
    assert (client.user_list(), client.user_get("ann")) == (("ann",), ("reader",))
    assert not client.auth_status()
    client.user_add("root", "secret")
    client.role_add("root")
    client.user_grant_role("root", "root")
    client.auth_enable()
    with (
        Client(server.url, username="root", password="secret") as root,
        Client(server.url, username="ann", password="new") as ann,
    ):
        assert root.auth_status()
        assert ann.get("config/port") is None
        with pytest.raises(Refused, match="permission denied"):
            ann.put("config/port", "80")
        ann.put("own", "1")
        root.role_revoke_permission("reader", "config/", prefix=True)
        with pytest.raises(Refused, match="permission denied"):
            ann.txn([Compare("config/port", "version", "==", 0)], [Get("own")])
        root.auth_disable()
        # The token is no longer valid.
        root.put("config/port", "80")
        ann.put("config/port", "80")
    client.user_revoke_role("ann", "reader")
    for name in ("ann", "root"):
        client.user_delete(name)
    for name in ("reader", "root"):
        client.role_delete(name)
    assert client.user_list() == client.role_list() == ()
