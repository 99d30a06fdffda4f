"""Requests on keys lead to commands, and results to the answers of etcd."""

import json
from itertools import count
from urllib.parse import quote_from_bytes

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.base.scheduler import SLICE_SECONDS
from pyetcd.http.form import FORM_BYTES
from pyetcd.protocol.v2_errors import RaftInternal
from pyetcd.server.commands import Command
from pyetcd.server.requests.waiters import PermissionsChanged
from pyetcd.v2.api.metrics import KeyRequests
from pyetcd.v2.commands import (
    CompareAndDelete,
    CompareAndSwap,
    Create,
    CreateInOrder,
    CreateUser,
    Delete,
    DeleteRole,
    EnableAuth,
    Set,
    Ttl,
    Update,
)
from tests.pyetcd.server.applied import change_auth
from tests.pyetcd.v2.api.direct import FORM, NOW, Client

SECOND = 1_000_000_000
OTHER_FORM = FORM + "; charset=utf-8"


# ------------------------------------------------------------------------------------ commands


@pytest.mark.parametrize(
    ("form", "command"),
    [
        ("", Set("/k", "", False, None, False)),
        ("value=v", Set("/k", "v", False, None, False)),
        ("dir=true&value=v", Set("/k", "v", True, None, False)),
        ("value=v&ttl=5", Set("/k", "v", False, Ttl(5, NOW), False)),
        ("value=v&ttl=0", Set("/k", "v", False, Ttl(0, NOW), False)),
        ("value=v&ttl=", Set("/k", "v", False, None, False)),
        ("ttl=5&refresh=true", Set("/k", "", False, Ttl(5, NOW), True)),
        ("value=v&refresh=false", Set("/k", "v", False, None, False)),
        ("value=v&prevExist=false", Create("/k", "v", False, None)),
        ("value=v&prevExist=false&ttl=5", Create("/k", "v", False, Ttl(5, NOW))),
        ("prevExist=false&dir=true", Create("/k", "", True, None)),
        ("value=v&prevExist=false&prevValue=x&prevIndex=3", Create("/k", "v", False, None)),
        ("value=v&prevExist=true", Update("/k", "v", None, False)),
        ("prevExist=true&ttl=5&refresh=true", Update("/k", "", Ttl(5, NOW), True)),
        ("prevExist=true&dir=true&ttl=5", Update("/k", "", Ttl(5, NOW), False)),
        ("value=v&prevValue=x", CompareAndSwap("/k", "v", "x", 0, None, False)),
        ("value=v&prevIndex=3", CompareAndSwap("/k", "v", "", 3, None, False)),
        ("value=v&prevIndex=0", Set("/k", "v", False, None, False)),
        ("prevExist=true&value=v&prevIndex=0", Update("/k", "v", None, False)),
        (
            "value=v&prevValue=x&prevIndex=3&ttl=5&prevExist=true",
            CompareAndSwap("/k", "v", "x", 3, Ttl(5, NOW), False),
        ),
        (
            "prevValue=x&ttl=5&refresh=true",
            CompareAndSwap("/k", "", "x", 0, Ttl(5, NOW), True),
        ),
    ],
)
@pytest.mark.parametrize("place", ["body", "query"])
def test_put_builds_command_from_form_or_query(form: str, command: Command, place: str):
    client = Client()
    if place == "body":
        assert client.command("PUT", "/k", form.encode()) == command
    else:
        assert client.command("PUT", f"/k?{form}") == command


@pytest.mark.parametrize(
    ("form", "command"),
    [
        ("", CreateInOrder("/k", "", False, None)),
        ("value=v", CreateInOrder("/k", "v", False, None)),
        ("dir=true&ttl=5", CreateInOrder("/k", "", True, Ttl(5, NOW))),
    ],
)
def test_post_builds_an_in_order_create_command(form: str, command: Command):
    assert Client().command("POST", "/k", form.encode()) == command


@pytest.mark.parametrize(
    ("query", "command"),
    [
        ("", Delete("/k", False, False)),
        ("?dir=true", Delete("/k", True, False)),
        ("?recursive=true", Delete("/k", False, True)),
        ("?prevValue=x", CompareAndDelete("/k", "x", 0)),
        ("?prevIndex=3", CompareAndDelete("/k", "", 3)),
        ("?prevIndex=0&dir=true", Delete("/k", True, False)),
        ("?prevIndex=3&prevValue=x&recursive=true", CompareAndDelete("/k", "x", 3)),
        ("?prevExist=true", Delete("/k", False, False)),
    ],
)
def test_delete_builds_command_from_query(query: str, command: Command):
    assert Client().command("DELETE", f"/k{query}", b"recursive=true") == command


@pytest.mark.parametrize("ttl", [0, 1, 10**10, 2**64 - 1])
def test_ttl_carries_the_members_wall_clock(ttl: int):
    command = Client().command("PUT", "/k", b"ttl=%d" % ttl)
    assert command == Set("/k", "", False, Ttl(ttl, NOW), False)


@pytest.mark.slow
@pytest.mark.every_build
@given(
    st.one_of(
        st.binary(max_size=20),
        st.text("+%&;=aF0\xff", max_size=8).map(lambda text: text.encode("latin-1")),
    ),
    st.booleans(),
)
@settings(max_examples=200, deadline=None)
def test_plain_value_fast_path_matches_the_form_parser(value: bytes, is_quoted: bool):
    """Another content type disables the fast path."""
    body = b"value=" + (quote_from_bytes(value).encode() if is_quoted else value)
    outcomes = []
    for header in (FORM, OTHER_FORM):
        client = Client()
        answer = client.ask("PUT", "/k", body, headers=(header,))
        outcomes.append((answer.status, answer.body, client.server.commands))
    assert outcomes[0] == outcomes[1]


@pytest.mark.parametrize(
    "header",
    ["X: y", "Content-Type: text/plain", "Content-Type: application/json"],
)
def test_body_of_other_type_is_ignored(header: str):
    assert Client().command("PUT", "/k", b"value=x", header) == Set("/k", "", False, None, False)


def test_oversized_form_is_rejected():
    body = b"value=" + b"x" * (FORM_BYTES - 6)
    assert len(Client().command("PUT", "/k", body).value) == FORM_BYTES - 6
    client = Client()
    wire = client.begin("PUT", "/k", body + b"x")
    client.run_timers()
    answer = wire.response("PUT")
    assert (answer.status, json.loads(answer.body)["errorCode"]) == (400, 210)
    assert json.loads(answer.body)["cause"] == "http: POST too large"


@pytest.mark.parametrize("method", ["GET", "PUT", "POST", "DELETE"])
def test_malformed_request_proposes_nothing(method: str):
    client = Client()
    client.put("/k")
    client.server.commands.clear()
    answer = client.ask(method, "/k?recursive=x")
    assert (answer.status, answer.header("X-Etcd-Index")) == (400, "0")
    assert answer.body == (
        b'{"errorCode":209,"message":"Invalid field",'
        b'"cause":"invalid value for \\"recursive\\"","index":0}\n'
    )
    assert client.server.commands == []


# ---------------------------------------------------------------------------------------- paths


@pytest.mark.parametrize(
    ("target", "path"),
    [
        ("", "/"),
        ("/", "/"),
        ("/a", "/a"),
        ("/a/", "/a"),
        ("/a/b/", "/a/b"),
        ("/a%2Fb", "/a/b"),
        ("/a%252Fb", "/a%2Fb"),
        ("/a%20b+c", "/a b+c"),
        ("/%C3%A9", "/é"),
        ("/é", "/é"),
        ("/%FF/x", "/\udcff/x"),
        ("/%00", "/\0"),
        ("/.a/..b", "/.a/..b"),
        ("/_hidden", "/_hidden"),
    ],
)
@pytest.mark.parametrize("method", ["PUT", "POST", "DELETE"])
def test_key_is_the_decoded_path_without_trailing_slash(method: str, target: str, path: str):
    assert Client().command(method, target).path == path


# -------------------------------------------------------------------------------------- answers


def test_response_has_etcd_headers():
    client = Client()
    wire = client.begin("PUT", "/k", b"value=v")
    head, _, body = wire.sent.partition(b"\r\n\r\n")
    lines = [line for line in head.split(b"\r\n") if not line.startswith(b"Date: ")]
    assert lines == [
        b"HTTP/1.1 201 Created",
        b"Content-Type: application/json",
        b"X-Etcd-Cluster-Id: c1",
        b"X-Etcd-Index: 1",
        b"X-Raft-Index: 1",
        b"X-Raft-Term: 3",
        b"Content-Length: %d" % len(body),
    ]
    assert body == (
        b'{"action":"set","node":{"key":"/k","value":"v","modifiedIndex":1,"createdIndex":1}}\n'
    )


def test_error_response_has_no_raft_headers():
    client = Client()
    client.put("/k")
    answer = client.ask("GET", "/none")
    names = [name for name, _ in answer.headers]
    assert names == ["Content-Type", "X-Etcd-Cluster-Id", "X-Etcd-Index", "Date", "Content-Length"]
    assert (answer.status, answer.header("X-Etcd-Index")) == (404, "1")
    assert json.loads(answer.body) == {
        "errorCode": 100,
        "message": "Key not found",
        "cause": "/none",
        "index": 1,
    }


def test_status_is_201_for_new_keys():
    client = Client()
    assert client.put("/k").status == 201
    assert client.put("/k").status == 200
    assert client.ask("PUT", "/k?prevExist=true").status == 200
    assert client.ask("PUT", "/k2?prevExist=false").status == 201
    assert client.ask("POST", "/q").status == 201
    assert client.ask("PUT", "/k", b"value=x&prevIndex=2").status == 412
    assert client.ask("DELETE", "/k").status == 200


def test_no_value_on_success_returns_only_the_action():
    client = Client()
    answer = client.ask("PUT", "/k", b"value=x&noValueOnSuccess=true")
    assert (answer.status, answer.body) == (201, b'{"action":"set"}\n')
    answer = client.ask("PUT", "/k", b"value=x&prevValue=x&noValueOnSuccess=true")
    assert (answer.status, answer.body) == (200, b'{"action":"compareAndSwap"}\n')
    assert client.ask("POST", "/q?noValueOnSuccess=1").body == b'{"action":"create"}\n'
    answer = client.ask("PUT", "/k", b"value=x&prevValue=y&noValueOnSuccess=true")
    assert json.loads(answer.body)["errorCode"] == 101
    assert b'"value":"x"' in client.ask("DELETE", "/k?noValueOnSuccess=true").body


def test_write_responds_after_it_is_applied():
    client = Client()
    client.server.holds = True
    wire = client.begin("PUT", "/k", b"value=v")
    assert wire.sent == b""
    client.server.apply(*client.server.held.pop())
    assert wire.response().status == 201


def test_write_that_times_out_is_a_raft_error():
    client = Client()
    client.server.holds = True
    wire = client.begin("PUT", "/k", b"value=v")
    _, done = client.server.held.pop()
    done(RaftInternal("etcdserver: request timed out"))
    answer = wire.response()
    assert (answer.status, answer.header("X-Etcd-Index")) == (500, "0")
    assert answer.body == (
        b'{"errorCode":300,"message":"Raft Internal Error",'
        b'"cause":"etcdserver: request timed out","index":0}\n'
    )


def test_write_is_applied_after_disconnect():
    client = Client()
    client.server.holds = True
    wire = client.begin("PUT", "/k", b"value=v")
    wire.disconnect()
    client.server.apply(*client.server.held.pop())
    assert client.store.index == 1


@pytest.mark.parametrize(("method", "status"), [("PUT", 201), ("POST", 201), ("DELETE", 200)])
def test_write_is_proposed_again_if_permissions_changed(method: str, status: int):
    client = Client()
    client.put("/d/k")
    target = {"PUT": "/new", "POST": "/d", "DELETE": "/d/k"}[method]
    client.server.holds = True
    wire = client.begin(method, target)
    command, done = client.server.held.pop()
    done(PermissionsChanged(last_sweep=7))
    assert client.server.last_sweep == 7, "it has no more time than at first"
    ((again, done),) = client.server.held
    assert again == command
    assert wire.sent == b""
    client.server.apply(again, done)
    assert wire.response(method).status == status
    assert client.keys.requests.writes.total() == 2, "a retry is counted as another request"


def test_write_without_event_fails():
    client = Client()
    client.server.holds = True
    client.begin("PUT", "/k")
    _, done = client.server.held.pop()
    with pytest.raises(AssertionError, match="led to None"):
        done(None)


# ---------------------------------------------------------------------------------------- reads


def test_get_is_served_from_local_store():
    client = Client()
    client.ask("PUT", "/k", b"value=v&ttl=10")
    client.server.time += 4 * SECOND
    answer = client.ask("GET", "/k")
    assert answer.status == 200
    assert json.loads(answer.body)["node"]["ttl"] == 6
    assert answer.header("X-Etcd-Index") == "1"


@pytest.mark.parametrize("target", ["/d", "/d?recursive=true&sorted=true", "/d?quorum=false", ""])
def test_get_lists_directory(target: str):
    client = Client()
    for key in ("/d/b", "/d/a", "/d/e/f"):
        client.put(key)
    answer = json.loads(client.ask("GET", target).body)
    keys = [node["key"] for node in answer["node"]["nodes"]]
    if "sorted" in target:
        assert keys == ["/d/a", "/d/b", "/d/e"]
        assert answer["node"]["nodes"][2]["nodes"][0]["key"] == "/d/e/f"
    else:
        assert set(keys) == ({"/d/a", "/d/b", "/d/e"} if target else {"/d"})


def test_head_is_get_without_a_body():
    client = Client()
    client.put("/k")
    head, get = client.ask("HEAD", "/k"), client.ask("GET", "/k")
    assert (head.status, head.body) == (200, b"")
    assert head.headers == get.headers
    assert client.ask("HEAD", "/none").status == 404
    client.begin("HEAD", "/k?quorum=true")
    assert client.server.readers == []


def test_quorum_read_waits_for_leader():
    client = Client()
    client.put("/k", "old")
    wire = client.begin("GET", "/k?quorum=true")
    assert wire.sent == b""
    client.put("/k", "new")
    client.server.readers.pop()(None)
    assert b'"value":"new"' in wire.response().body


def test_quorum_read_without_quorum_is_a_raft_error():
    client = Client()
    wire = client.begin("GET", "/k?quorum=true")
    client.server.readers.pop()(RaftInternal("etcdserver: request timed out"))
    assert (wire.response().status, json.loads(wire.response().body)["errorCode"]) == (500, 300)


def test_quorum_read_ignores_wait():
    """etcd does the same."""
    client = Client()
    client.put("/k")
    wire = client.begin("GET", "/k?quorum=true&wait=true")
    client.server.readers.pop()(None)
    assert b'"action":"get"' in wire.response().body
    assert client.store.watcher_count == 0


def test_quorum_read_is_checked_again_if_permissions_changed():
    client = Client()
    client.put("/k")
    auth = client.keys._auth
    wire = client.begin("GET", "/k?quorum=true")
    auth.revision_in_force = 5
    client.server.readers.pop()(None)
    assert (wire.response().status, client.server.readers) == (200, [])
    wire = client.begin("GET", "/k?quorum=true")
    change_auth(auth, CreateUser("root", "hash", (), may_exist=False))
    change_auth(auth, EnableAuth())
    change_auth(auth, DeleteRole("guest"))
    client.server.readers.pop()(None)
    assert (wire.response().status, client.server.readers) == (401, [])


def test_read_that_fails_in_store_is_refused():
    client = Client()
    wire = client.begin("GET", "/none?quorum=true")
    client.server.readers.pop()(None)
    assert wire.response().status == 404


def test_requests_are_counted_by_method_and_error_status():
    client = Client()
    client.ask("PUT", "/k", b"value=1")
    client.ask("PUT", "/k", b"value=1&prevExist=false")
    client.ask("POST", "/q", b"value=1")
    client.ask("GET", "/k")
    client.ask("GET", "/k?recursive=true")
    client.ask("GET", "/k?recursive=maybe")
    client.begin("GET", "/k?wait=true")
    client.begin("GET", "/k?quorum=true")
    client.ask("DELETE", "/nope")
    assert client.keys.requests == KeyRequests(
        gets=2,
        quorum_gets=1,
        watches=1,
        writes={b"PUT": 2, b"POST": 1, b"DELETE": 1},
        refused={("PUT", 412): 1, ("GET", 400): 1, ("DELETE", 404): 1},
    )


def test_large_values_are_proposed_one_per_time_slice():
    client = Client()
    client.server.scheduler.clock = count(step=SLICE_SECONDS).__next__
    wires = [client.begin("PUT", f"/{number}", b"value=" + b"v" * 100_000) for number in range(9)]
    assert len(client.server.commands) == 1
    while client.server.timers:
        before = len(client.server.commands)
        client.run_timers()
        assert len(client.server.commands) <= before + 1
    assert [wire.response("PUT").status for wire in wires] == [201] * len(wires)
