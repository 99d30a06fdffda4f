"""Restores etcd 2's keys and users from a snapshot and the log that follows it.

etcd 2 keeps everything in one store: client keys under /1, members under /0 and users under /2.
pyetcd keeps the client keys in a separate store. Changes to members and users must still advance
that store's index, as they did in etcd, because a logged request can be conditional on an index.
"""

import json
import sys
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Final

from pyetcd.protocol.messages.storage import MemberChange, V2Request
from pyetcd.protocol.v2_errors import EtcdError
from pyetcd.v2.state import V2State
from pyetcd.v2.store import Capture, Expiration, Store
from pyetcd.v2.store.history import CAPACITY
from pyetcd.v2.store.node import KeyNode
from pyetcd.v2.users import V2Auth

# The `MemberChange` types that do not add a member
REMOVE: Final = 1
UPDATE: Final = 2
# The expiration time that etcd records for nodes without a TTL
_PERMANENT: Final = "0001-01-01T00:00:00Z"
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


class V2Replay:
    """Replays logged requests on top of an etcd 2 store."""

    def __init__(self, snapshot: bytes, index: int) -> None:
        """Load an optional JSON `snapshot` taken at `index`. Raises ValueError if it is invalid."""
        self._first_index = index + 1
        # The time up to which keys have expired, in nanoseconds since the epoch
        self.time = 0
        self._keys, self._others = Store(), Store()
        if snapshot:
            match _parse(snapshot):
                case {"CurrentIndex": int(index), "Root": {"Children": {"1": keys, **others}}}:
                    self._keys = _create_store(index, keys)
                    self._others = _create_store(index, {"Children": others})
                case _:
                    raise ValueError("the snapshot has no v2 store")
        paths = (node.path.rpartition("/") for node in self._others.nodes())
        # The voters and learners, which etcd 3 also lists in this store
        self.member_ids = {int(name, 16) for parent, _, name in paths if parent == "/0/members"}

    def apply(self, request: V2Request, raft_index: int) -> None:
        """Apply a request. Requests that etcd rejected change nothing."""
        self.time = max(self.time, request.time)
        if raft_index < self._first_index:
            return
        path = _text(request.path)
        try:
            if request.method == b"SYNC":
                self._keys.expire(self.time, sys.maxsize)
            elif path == "/1" or path.startswith("/1/"):
                _write(self._keys, path[2:] or "/", request)
            elif _write(self._others, path, request):
                self._keys.advance_index()
        except EtcdError:
            pass

    def change_members(self, change: MemberChange, raft_index: int) -> None:
        """Record a membership change, and advance the index for the keys that etcd writes."""
        if raft_index >= self._first_index:
            if change.type == REMOVE:
                self.member_ids.discard(change.nodeID)
            elif change.type != UPDATE:
                self.member_ids.add(change.nodeID)
            for _ in range(2 if change.type == REMOVE else 1):
                self._keys.advance_index()

    def finish(self) -> V2State:
        """Return a state with the keys and users. Raises ValueError if the auth data is invalid."""
        state = V2State()
        state.store.install(self._keys)
        enabled, users, roles = False, [], []
        for node in self._others.nodes():
            if node.value is not None and node.path.startswith("/2/"):
                match _parse(node.value):
                    case bool(enabled):
                        pass
                    case {"user": user, "password": password, "roles": names}:
                        users.append([user, password, names])
                    case {"role": role, "permissions": {"kv": {"read": read, "write": write}}}:
                        roles.append([role, [read, write], None, None])
                    case _:
                        raise ValueError(f"{node.path} is neither a user nor a role")
        if users or roles:
            state.auth.install(V2Auth.decode([1, enabled, True, users, roles]))
        return state


def _write(store: Store, path: str, request: V2Request) -> bool:
    """Execute a request and return whether it is a write. Raises EtcdError if it is rejected."""
    value, prev_value = _text(request.value), _text(request.prev_value)
    prev_index, directory, refresh = request.prev_index, request.dir, request.refresh
    expiration = Expiration(request.expiration, request.expiration) if request.expiration else None
    must_match = prev_index > 0 or prev_value != ""
    match request.method:
        case b"POST":
            store.create_in_order(path, value, 0, directory=directory, expiration=expiration)
        case b"PUT" if request.prev_exist == 0:
            store.create(path, value, 0, directory=directory, expiration=expiration)
        case b"PUT" if must_match:
            store.compare_and_swap(
                path,
                value,
                0,
                prev_value=prev_value,
                prev_index=prev_index,
                expiration=expiration,
                refresh=refresh,
            )
        case b"PUT" if request.prev_exist:
            store.update(path, value, 0, expiration=expiration, refresh=refresh)
        case b"PUT":
            store.set(path, value, 0, directory=directory, expiration=expiration, refresh=refresh)
        case b"DELETE" if must_match:
            store.compare_and_delete(path, 0, prev_value=prev_value, prev_index=prev_index)
        case b"DELETE":
            store.delete(path, 0, directory=directory, recursive=request.recursive)
        case _:
            return False
    return True


def _create_store(index: int, root: object) -> Store:
    """Return a store with the nodes below `root`. Raises ValueError if a node is malformed."""
    history = [None] * min(index, CAPACITY)
    counters = Store().stats.writes()
    return Store.restore(Capture(index, _nodes(root), [*history], counters).encode())


def _nodes(root: object) -> Iterator[KeyNode]:
    """Yield all nodes except the root, with each directory before its children."""
    pending = [("", root)]
    for path, node in pending:  # The list grows during the loop.
        children = node.get("Children") if isinstance(node, dict) else None
        if isinstance(children, dict):
            pending += [(f"{path}/{name}", child) for name, child in sorted(children.items())]
        if path:
            yield _node(path, node)


def _node(path: str, fields: object) -> KeyNode:
    match fields:
        case {
            "CreatedIndex": int(created),
            "ModifiedIndex": int(modified),
            "ExpireTime": str(expires),
            "Value": str(value),
            "Children": children,
        }:
            # The directories that etcd itself creates have index 0.
            created, modified = max(created, 1), max(modified, 1)
            return KeyNode(
                path, value if children is None else None, created, modified, _expiration(expires)
            )
        case _:
            raise ValueError(f"{path} has missing or invalid fields")


def _expiration(text: str) -> Expiration | None:
    if text == _PERMANENT:
        return None
    try:
        since_epoch = datetime.fromisoformat(text) - _EPOCH
    except TypeError:
        raise ValueError(f"{text} has no time zone") from None
    time = since_epoch // timedelta(microseconds=1) * 1000
    return Expiration(time, time)


def _parse(text: str | bytes) -> object:
    try:
        return json.loads(text)
    except RecursionError:
        raise ValueError("JSON is nested too deeply") from None


def _text(data: bytes) -> str:
    # Keys and values may contain arbitrary bytes.
    return data.decode("utf-8", "surrogateescape")
