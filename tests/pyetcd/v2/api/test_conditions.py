"""Sends every shape of a write to every kind of node, and compares the outcome with a model."""

from itertools import product
from urllib.parse import urlencode

import pytest

from pyetcd.base.scheduler import finish
from pyetcd.protocol.v2_errors import RaftInternal
from tests.pyetcd.server.applied import SECOND
from tests.pyetcd.v2.api.direct import NOW, Client

# The value (None for a directory) and the TTL of each path. The requests are for /k.
NODES = {
    "missing": {},
    "key": {"/k": ("old", None)},
    "empty key": {"/k": ("", None)},
    "expiring key": {"/k": ("old", 5)},
    "empty directory": {"/k": (None, 5)},
    "directory": {"/k": (None, None), "/k/_hidden": (None, None), "/k/_hidden/x": ("x", 3)},
}
NEIGHBOR = {"/k2": ("old", 6)}
# /k is created at index 1 and modified at index 2.
CONDITIONS = {"prevValue": ["old", "ol", "OLD"], "prevIndex": [1, 2, 3]}
OPTIONS = {
    "PUT": {
        **CONDITIONS,
        "prevExist": [False, True],
        "ttl": [0, 8],
        "refresh": [True],
        "dir": [True],
    },
    "DELETE": {**CONDITIONS, "dir": [True], "recursive": [True]},
}


def client_with(nodes: dict) -> Client:
    client = Client()
    client.server.wall_clock = lambda: NOW + 100 * SECOND  # TTLs count in cluster time.
    for path, (value, ttl) in nodes.items():
        client.store.set(path, "", NOW, directory=value is None)
        client.ask("PUT", f"{path}?prevExist=true&value={value or ''}&ttl={ttl or ''}")
    return client


def without(nodes: dict, removed: list[str]) -> dict:
    prefixes = tuple(f"{path}/" for path in removed)
    return {path: node for path, node in nodes.items() if not f"{path}/".startswith(prefixes)}


def outcome(nodes: dict, method: str, options: dict) -> dict | None:
    """Return the nodes after a request, or None if it is rejected."""
    exists, (value, _) = "/k" in nodes, nodes.get("/k", (None, None))
    is_directory, ttl = exists and value is None, options.get("ttl")
    if "refresh" in options and ttl is None:
        return None
    if options.get("prevExist") is False:
        value = "" if "refresh" in options else "new"
        return None if exists else nodes | {"/k": (None if "dir" in options else value, ttl)}
    compared = options.get("prevValue", value), options.get("prevIndex", 2)
    if options.keys() & CONDITIONS and (value is None or compared != (value, 2)):
        return None
    if method == "DELETE":
        is_meant = "recursive" in options or ("dir" in options and "/k/_hidden" not in nodes)
        return without(nodes, ["/k"]) if exists and (is_meant or not is_directory) else None
    updates = options.keys() & {"prevExist", "refresh"}
    if (updates and not exists) or (is_directory and len(updates) < 2):
        return None
    if "dir" in options and options.keys().isdisjoint({"prevExist", *CONDITIONS}):
        return nodes | {"/k": (None, ttl)}
    return nodes | {"/k": (value if "refresh" in options else "new", ttl)}


def check_expirations(client: Client, nodes: dict, query: str) -> None:
    for time in (seconds * SECOND - early for seconds in (0, 3, 5, 6, 8) for early in (1, 0)):
        client.server.state.expire(NOW + time, 10)
        ttls = {path: ttl * SECOND for path, (_, ttl) in nodes.items() if ttl is not None}
        nodes = without(nodes, [path for path in ttls if ttls[path] <= time])
        found = {node.path: node.value for node in client.store.nodes() if node.path != "/"}
        assert found == {path: value for path, (value, _) in nodes.items()}, (query, time)
        following = min((NOW + ttls[path] for path in nodes if path in ttls), default=None)
        assert client.server.state.next_expiration() == following, (query, time)


@pytest.mark.sampled
@pytest.mark.parametrize("method", OPTIONS)
@pytest.mark.parametrize("kind", NODES)
def test_write_takes_effect_only_if_all_its_conditions_hold_and_lasts_for_its_ttl(kind, method):
    nodes = NODES[kind] | NEIGHBOR
    choices = [[(), *product([name], values)] for name, values in OPTIONS[method].items()]
    rejecting = client_with(nodes)
    for chosen in product(*choices):
        options = dict(filter(None, chosen))
        query, expected = urlencode(options), outcome(nodes, method, options)
        request = method, f"/k?{query}", b"" if "refresh" in options else b"value=new"
        if expected is None:
            assert 400 <= rejecting.ask(*request).status < 500, query
            continue
        client, restored = client_with(nodes), client_with({"/stale": ("old", 1)})
        client.store.watch("/k", (events := []).append)
        assert client.ask(*request).status in (200, 201), query
        assert bool(events) != ("refresh" in options and "/k" in nodes), query
        finish(restored.server.state.restore_in_steps(client.server.state.capture()))()
        for member in (client, restored):
            assert member.ask("DELETE", "/k?prevIndex=2").status >= 400, query
            check_expirations(member, expected, query)
    check_expirations(rejecting, nodes, "after all rejections")


@pytest.mark.sampled
@pytest.mark.parametrize("size", [1, 70_000, 300_000])
@pytest.mark.parametrize(
    "condition", ["prevExist=false", "prevValue=x", "prevValue=", "prevIndex=x"]
)
def test_condition_applies_wherever_it_is_in_a_request_of_any_size(condition, size):
    client, value = client_with(NODES["key"]), "value=" + "v" * size
    forms = [f"{value}&{condition}", f"{value};{condition}", f"{condition}&{value}%20"]
    for query, form in [(f"?{condition}", value), *product([""], forms)]:
        wire = client.begin("PUT", f"/k{query}", form.encode())
        while client.run_timers():
            pass
        assert wire.response("PUT").status in (400, 412)
    assert client.store.index == 2


@pytest.mark.sampled
@pytest.mark.parametrize("kind", NODES)
def test_quorum_read_returns_nothing_that_the_leader_has_not_confirmed(kind):
    client = client_with(NODES[kind])
    for option in ("recursive", "sorted", "wait", "dir", "stream"):
        wire = client.begin("GET", f"/k?quorum=true&{option}=true")
        client.server.readers.pop()(RaftInternal("timed out"))
        assert wire.response().status == 500
