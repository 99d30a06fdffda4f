"""Builds v2 API requests and parses their responses, without I/O.

A response that etcd would not send raises NotEtcd. Keys and values are `str`; bytes that are not
UTF-8 become surrogates (surrogateescape).
"""

import json
import posixpath
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, TypeAlias
from urllib.parse import quote, urlencode

from pyetcd.client.errors import NotEtcd, Refused
from pyetcd.client.request import (
    JSON,
    Answer,
    EndpointRequest,
    error_object,
    json_object,
    plain_refusal,
    text_of,
)
from pyetcd.protocol.v2_errors import BY_CODE, EtcdError

Fields: TypeAlias = Sequence[tuple[str, str]]

FORM: Final = "application/x-www-form-urlencoded"


@dataclass(frozen=True, slots=True)
class Node:
    """A key or a directory."""

    key: str
    # The value, or "" for a directory or a deleted key.
    value: str = ""
    is_dir: bool = False
    # The children of a directory, sorted by key if the request asked for that.
    nodes: tuple[Node, ...] = ()
    created_index: int = 0
    modified_index: int = 0
    # An RFC 3339 timestamp, or "" if the key does not expire.
    expiration: str = ""
    # Seconds left, or 0 if the key does not expire.
    ttl: int = 0


@dataclass(frozen=True, slots=True)
class Event:
    """The response to a key operation, or a change reported by a watch."""

    action: str
    node: Node
    prev_node: Node | None = None
    # The store's index at the time of the response.
    etcd_index: int = 0


@dataclass(frozen=True, slots=True)
class Member:
    """A member of the cluster."""

    # The member ID in hexadecimal, as etcd prints it.
    id: str
    # The member's name, or "" if the member has not started yet.
    name: str = ""
    peer_urls: tuple[str, ...] = ()
    client_urls: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Role:
    """A role, with the key patterns that it may read and write."""

    name: str
    read: tuple[str, ...] = ()
    write: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class User:
    """A user and the names of the roles granted to that user."""

    name: str
    roles: tuple[str, ...] = ()


def key_request(
    method: str, key: str, *, query: Fields = (), form: Fields | None = None, waits: bool = False
) -> EndpointRequest:
    """Build a request for a key, sorting the query parameters as etcd's own client does.

    Raises TypeError if a query or form value is not a `str`.
    """
    target = "/v2/keys" + quote_path(clean_key(key))
    if query:
        target += "?" + _encode(sorted(query))
    body = _encode(form or ()).encode()
    return EndpointRequest(method, target, body, "" if form is None else FORM, waits=waits)


def _encode(fields: Fields) -> str:
    for name, text in fields:
        if not isinstance(text, str):
            raise TypeError(f"{name} must be a str, not {type(text).__name__}")
    return urlencode(fields, errors="surrogateescape")


def json_request(
    method: str, path: str, value: object = None, *, secret: bool = False
) -> EndpointRequest:
    """Return a request with a JSON body, or without a body if the value is None."""
    if value is None:
        return EndpointRequest(method, quote_path(path))
    body = json.dumps(value, separators=(",", ":"), ensure_ascii=False).encode()
    return EndpointRequest(method, quote_path(path), body, JSON, secret=secret)


def clean_key(key: str) -> str:
    """Return the canonical form of a key: `a//b/../c` becomes `/a/c`. A trailing slash is kept.

    Without this, the server would redirect the request, and `..` could escape from `/v2/keys`.
    """
    path = posixpath.normpath("/" + key.lstrip("/"))
    return path + "/" if key.endswith("/") and path != "/" else path


def quote_path(path: str) -> str:
    """Percent-encode a path; surrogates become their original bytes."""
    return quote(path, safe="/:@!$&'()*+,;=~", errors="surrogateescape")


def event_from(answer: Answer) -> Event:
    """Parse the response to a key request. Raises EtcdError or Refused if the request failed."""
    if answer.status not in (200, 201):
        raise refusal(answer)
    fields = json_object(answer.body)
    prev_node = fields.get("prevNode")
    return Event(
        text_of(fields, "action"),
        node_from(fields.get("node")),
        None if prev_node is None else node_from(prev_node),
        answer.etcd_index,
    )


def node_from(fields: Any) -> Node:
    if not isinstance(fields, dict):
        raise NotEtcd
    return Node(
        key=text_of(fields, "key"),
        value=text_of(fields, "value"),
        is_dir=fields.get("dir") is True,
        nodes=tuple(node_from(child) for child in list_of(fields, "nodes")),
        created_index=number_of(fields, "createdIndex"),
        modified_index=number_of(fields, "modifiedIndex"),
        expiration=text_of(fields, "expiration"),
        ttl=number_of(fields, "ttl"),
    )


def refusal(answer: Answer) -> EtcdError | Refused:
    if refused := plain_refusal(answer):
        return refused
    fields = error_object(answer)
    kind = BY_CODE.get(number_of(fields, "errorCode"))
    if kind is not None:
        return kind(text_of(fields, "cause"), number_of(fields, "index"))
    return Refused(answer.status, text_of(fields, "message"))


def member_from(fields: Any) -> Member:
    if not isinstance(fields, dict):
        raise NotEtcd
    return Member(
        text_of(fields, "id"),
        text_of(fields, "name"),
        texts_of(fields, "peerURLs"),
        texts_of(fields, "clientURLs"),
    )


def role_from(fields: Any) -> Role:
    keys = (fields.get("permissions") or {}).get("kv") if isinstance(fields, dict) else None
    if not isinstance(keys, dict):
        raise NotEtcd
    return Role(text_of(fields, "role"), texts_of(keys, "read"), texts_of(keys, "write"))


def user_from(fields: Any) -> User:
    """Parse a user; the server sends roles as names or as objects."""
    if not isinstance(fields, dict):
        raise NotEtcd
    names: list[str] = []
    for role in list_of(fields, "roles"):
        name = role.get("role") if isinstance(role, dict) else role
        if not isinstance(name, str):
            raise NotEtcd
        names.append(name)
    return User(text_of(fields, "user"), tuple(names))


def list_of(fields: Mapping[str, Any], name: str) -> list[Any]:
    """Return a list field, or an empty list if it is null or missing."""
    value = fields.get(name) or []
    if not isinstance(value, list):
        raise NotEtcd
    return value


def texts_of(fields: Mapping[str, Any], name: str) -> tuple[str, ...]:
    values = list_of(fields, name)
    if not all(isinstance(value, str) for value in values):
        raise NotEtcd
    return tuple(values)


def number_of(fields: Mapping[str, Any], name: str) -> int:
    """Return an integer field, or 0 if it is missing."""
    value = fields.get(name, 0)
    if not isinstance(value, int):
        raise NotEtcd
    return value
