"""The keys as the web page shows them."""

import json
from typing import Any

import pytest

from pyetcd.protocol.messages import Message, Parts
from pyetcd.protocol.messages.auth import Permission, Type
from pyetcd.protocol.messages.auth_service import (
    AuthEnableRequest,
    AuthenticateRequest,
    AuthRoleAddRequest,
    AuthRoleGrantPermissionRequest,
    AuthUserAddRequest,
    AuthUserGrantRoleRequest,
)
from pyetcd.protocol.messages.browse import (
    CallerRequest,
    ChildrenRequest,
    ChildrenResponse,
    SearchRequest,
    UsageRequest,
)
from pyetcd.protocol.messages.candidates import CandidatesRequest
from pyetcd.protocol.messages.parts import json_pieces
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest, RangeRequest
from pyetcd.protocol.v3_errors import INVALID_ARGUMENT, INVALID_TOKEN, PERMISSION_REFUSED
from pyetcd.server.commands import Command
from pyetcd.v3.machine.browse import MAX_SEARCH_BYTES, MAX_SEARCH_WORDS, STEP_BYTES, Search
from pyetcd.v3.machine.commands import GrantPermission, RevokePermission
from pyetcd.v3.store import Store
from tests.pyetcd.server.applied import change_auth
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client
from tests.pyetcd.v3.services.json_calls import JsonCall, ask
from tests.pyetcd.v3.services.secured import secured

LONG_KEY = b"k" * 200_000


def test_search_finds_keys_that_were_just_deleted_together() -> None:
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for number in range(2000):
        client.store.put(PutRequest(b"k%04d" % number))
    client.store.delete_range(DeleteRangeRequest(b"k", b"l"))
    assert ask(client, "Search", SearchRequest(b"1999", deleted=True)) == [b"k1999"]


def test_user_finds_only_readable_keys() -> None:
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for key in (b"/a/1", b"/a/2", b"/b/1", b"/b/2"):
        client.ask("KV.Put", PutRequest(key))
    for key in (b"/a/2", b"/b/2"):
        client.ask("KV.DeleteRange", DeleteRangeRequest(key))
    for name, request in (
        ("UserAdd", AuthUserAddRequest("root", "pw")),
        ("UserGrantRole", AuthUserGrantRoleRequest("root", "root")),
        ("UserAdd", AuthUserAddRequest("alice", "pw")),
        ("RoleAdd", AuthRoleAddRequest("r")),
        ("UserGrantRole", AuthUserGrantRoleRequest("alice", "r")),
        (
            "RoleGrantPermission",
            AuthRoleGrantPermissionRequest("r", Permission(Type.READ, b"/a/", b"/a0")),
        ),
        ("AuthEnable", AuthEnableRequest()),
    ):
        client.ask(f"Auth.{name}", request)
    root, alice = (
        client.ask("Auth.Authenticate", AuthenticateRequest(user, "pw")).token
        for user in ("root", "alice")
    )
    everything: list[tuple[str, Message]] = [
        ("Children", ChildrenRequest(b"/")),
        ("Outline", ChildrenRequest(b"/")),
        ("Usage", UsageRequest(b"/")),
        ("Search", SearchRequest(text=b"1")),
        ("Search", SearchRequest(deleted=True)),
        ("History", RangeRequest(b"/a/1")),
    ]
    assert [ask(client, *browse_request, root) for browse_request in everything] == [
        [b"/a/", b"/b/"],
        [b"/a/"],
        [b"/a/", b"/b/"],
        [b"/a/1", b"/b/1"],
        [b"/b/2", b"/a/2"],
        [b"/a/1"],
    ]
    assert [ask(client, *browse_request, alice) for browse_request in everything] == [
        [b"/a/"],
        [b"/a/"],
        [b"/a/"],
        [b"/a/1"],
        [b"/a/2"],
        [b"/a/1"],
    ]
    assert ask(client, "History", RangeRequest(b"/b/1"), alice) == PERMISSION_REFUSED
    for query in everything:
        assert ask(client, *query, "wrong") == INVALID_TOKEN


def test_caller_learns_its_name_and_permissions() -> None:
    def caller(client: Client, token: str) -> object:
        call = JsonCall(ChildrenResponse, {"token": token})
        method: Any = client.methods["Browse.Caller"]
        method(CallerRequest(), call)
        client.cluster.run(0.1)
        (response,) = call.messages
        return response.user, response.is_root, response.permissions

    cluster = SimulatedCluster(1)
    assert caller(Client(cluster, cluster.leader), "") == ("", True, [])
    world = secured()
    assert caller(world.client, world.root) == ("root", True, [])
    permissions = [Permission(kind, b"a", b"a\0") for kind in (Type.READ, Type.WRITE)]
    assert caller(world.client, world.alice) == ("alice", False, permissions)
    world.as_root(AuthUserGrantRoleRequest("alice", "root"))
    assert caller(world.client, world.alice) == ("alice", True, [])


def test_search_stops_when_its_client_disconnects() -> None:
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    call = client.begin("Browse.Search", SearchRequest())
    call.cancel()
    cluster.run(1)
    assert call.ended is None


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (b" ".join(b"%d" % number for number in range(MAX_SEARCH_WORDS + 1)), "17 words"),
        (b"a*" * (MAX_SEARCH_WORDS + 1), "17 words"),
        (b"a" * (MAX_SEARCH_BYTES + 1), "4097 bytes"),
    ],
)
def test_overlong_search_string_is_rejected(text: bytes, reason: str) -> None:
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    code, message = client.ask("Browse.Search", SearchRequest(text, values=True))
    assert code == INVALID_ARGUMENT
    assert reason in message


def test_search_step_is_limited_by_the_size_of_key_names() -> None:
    store = Store()
    for number in range(10):
        store.put(PutRequest(b"%d" % number + b"x" * STEP_BYTES))
    search = Search([(b"", b"\0")], b"x", deleted=False)
    assert search.step(store.keys, store.compact_revision)
    assert len(search.found) == 1


@pytest.mark.parametrize(
    ("name", "request_", "field"),
    [
        ("History", RangeRequest(LONG_KEY + b"0"), "kvs"),
        ("Search", SearchRequest(b"k"), "kvs"),
        ("Children", ChildrenRequest(), "children"),
    ],
)
def test_response_with_long_keys_is_encoded_in_steps(name: str, request_: Any, field: str) -> None:
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for suffix in b"0000123":
        client.store.put(PutRequest(LONG_KEY + bytes([suffix])))
    call = JsonCall(ChildrenResponse, {})
    client.methods[f"Browse.{name}"](request_, call)
    cluster.run(0.5)
    assert isinstance(call.messages[0], Parts)
    assert len(json.loads(b"".join(json_pieces(call.messages[0])))[field]) == 4


@pytest.mark.parametrize(
    ("name", "request_"),
    [
        ("Browse.Outline", ChildrenRequest()),
        ("Browse.Usage", UsageRequest()),
        ("Browse.Search", SearchRequest(b"a")),
        ("Candidates.List", CandidatesRequest()),
    ],
)
@pytest.mark.parametrize(
    ("change", "ended"),
    [
        (RevokePermission("r", b"a", b""), PERMISSION_REFUSED),
        (GrantPermission("r", b"b", b"", Type.READ), "OK"),
    ],
)
def test_listing_fails_if_its_user_loses_permissions_midway(
    name: str, request_: Message, change: Command, ended: object
) -> None:
    world = secured()
    call = JsonCall(ChildrenResponse, {"token": world.alice})
    method: Any = world.client.methods[name]
    method(request_, call)
    change_auth(world.client.member.v3_state.auth, change, 0)
    world.cluster.run(0.1)
    assert call.ended == ended
