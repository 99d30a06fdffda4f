"""Requests are encoded, and answers are parsed and checked."""

import json
from typing import Any

import pytest

from pyetcd.client.request import Answer
from pyetcd.client.v2 import Member, Node, NotEtcd, Role, User
from pyetcd.client.v2.wire import (
    clean_key,
    event_from,
    json_request,
    key_request,
    member_from,
    role_from,
    user_from,
)


def answer(value: Any, status: int = 200) -> Answer:
    return Answer(status, json.dumps(value).encode(), 9)


@pytest.mark.parametrize(
    ("key", "clean"),
    [
        ("a", "/a"),
        ("", "/"),
        ("/", "/"),
        ("//a//b/", "/a/b/"),
        ("/a/./b/../c", "/a/c"),
        ("../../v2/members", "/v2/members"),
    ],
)
def test_key_is_normalized(key: str, clean: str) -> None:
    assert clean_key(key) == clean


def test_key_request_escapes_path_query_and_form() -> None:
    request = key_request(
        "PUT", "/ä b?\udcff", query=[("prevValue", "x&y"), ("dir", "true")], form=[("value", "ü ")]
    )
    assert request.target == "/v2/keys/%C3%A4%20b%3F%FF?dir=true&prevValue=x%26y"
    assert request.body == b"value=%C3%BC+"
    assert request.content_type == "application/x-www-form-urlencoded"


def test_curl_command_contains_the_body() -> None:
    request = key_request("PUT", "/x", form=[("value", "1")])
    assert request.curl("http://h:1") == 'curl -X PUT http://h:1/v2/keys/x -d "value=1"'


def test_curl_command_hides_a_password() -> None:
    request = json_request("PUT", "/v2/auth/users/u", {"password": "hush"}, secret=True)
    assert "hush" not in request.curl("http://h:1")


def test_event_keeps_all_fields() -> None:
    node = {
        "key": "/d",
        "dir": True,
        "nodes": [{"key": "/d/a", "value": "1", "createdIndex": 2, "modifiedIndex": 3}],
        "expiration": "2030-01-01T00:00:00Z",
        "ttl": 7,
        "createdIndex": 1,
        "modifiedIndex": 1,
    }
    event = event_from(answer({"action": "get", "node": node, "prevNode": {"key": "/d"}}))
    assert event.node == Node(
        "/d", "", True, (Node("/d/a", "1", False, (), 2, 3),), 1, 1, "2030-01-01T00:00:00Z", 7
    )
    assert event.prev_node == Node("/d")
    assert event.etcd_index == 9


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"<html>",
        b"[]",
        b"null",
        pytest.param(b"[" * 100_000, id="deep"),
        b'{"action":"get"}',
        b'{"action":1,"node":{"key":"/"}}',
        b'{"action":"get","node":[]}',
        b'{"action":"get","node":{"key":"/","nodes":{"a":1}}}',
        b'{"action":"get","node":{"key":"/","createdIndex":"x"}}',
    ],
)
def test_invalid_event_raises_the_not_etcd_error(body: bytes) -> None:
    with pytest.raises(NotEtcd):
        event_from(Answer(200, body))


def test_user_is_read_with_role_names_or_objects() -> None:
    whole = {"user": "u", "roles": [{"role": "r", "permissions": {"kv": {}}}]}
    assert user_from(whole) == user_from({"user": "u", "roles": ["r"]}) == User("u", ("r",))
    assert user_from({"user": "u", "roles": None}) == User("u")


def test_role_with_null_list_is_read() -> None:
    fields = {"role": "r", "permissions": {"kv": {"read": ["/*"], "write": None}}}
    assert role_from(fields) == Role("r", ("/*",))


def test_unstarted_member_has_no_name() -> None:
    assert member_from({"id": "1", "peerURLs": ["http://h:1"]}) == Member("1", "", ("http://h:1",))


@pytest.mark.parametrize(
    ("read", "fields"),
    [
        (user_from, []),
        (user_from, {"user": "u", "roles": {"r": 1}}),
        (user_from, {"user": "u", "roles": [1]}),
        (role_from, None),
        (role_from, {"role": "r"}),
        (member_from, "m"),
        (member_from, {"id": "1", "peerURLs": [1]}),
        (member_from, {"id": "1", "peerURLs": "x"}),
    ],
)
def test_invalid_object_raises_the_not_etcd_error(read: Any, fields: Any) -> None:
    with pytest.raises(NotEtcd):
        read(fields)
