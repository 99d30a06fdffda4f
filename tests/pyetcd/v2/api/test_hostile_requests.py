"""Unusual and random requests neither crash the API nor bypass permissions."""

import random

import pytest

from tests.pyetcd.v2.api.auth_world import AuthWorld, authorization
from tests.pyetcd.v2.api.direct import Client
from tests.pyetcd.v2.api.random_requests import random_request, words
from tests.support.http import Wire, request

# Spellings of `/b/secret`, its directories, and other keys that alice may not read.
PATHS = words(r"""
/b/secret /a/../b/secret /a/%2e%2e/b/secret /a%2f..%2fb%2fsecret /a/%2e%2e%2fb/secret //b/secret
/a//../b/secret /a/x/../../b/secret /a/..%00/b/secret /a/;/../b /A/x /ab /a%00b / /a/. /a/..
/a/%2e%2e/ /_h/secret /a/\..\b\secret /a/%5c..%5cb /b /b/ /a/%c0%ae%c0%ae/b/secret
/a/%ef%bc%8f.. /./a/../b/secret
""")
QUERIES = [
    "",
    "?recursive=true",
    "?quorum=true&recursive=true",
    "?wait=true&waitIndex=1&recursive=true",
    "?wait=true&waitIndex=1",
    "?recursive=true&recursive=false",
    "?recursive=false&recursive=true",
]


@pytest.fixture(scope="module")
def world() -> AuthWorld:
    """Return a world where alice may read and write below `/a/`, and guests have no permissions."""
    world = AuthWorld().with_role("own", ("/a/*",), ("/a/*",)).with_user("alice", "own")
    for key in ("/a/x", "/ab", "/b/secret", "/_h/secret"):
        world.store.set(key, "open" if key == "/a/x" else "SECRET", 0)
    return world.enabled()


@pytest.mark.parametrize("who", [None, "alice", "alice:wrong", "root:wrong", "nobody:x"])
def test_no_spelling_of_a_path_bypasses_permissions(world: AuthWorld, who: str | None):
    """Encoded slashes and dots, NUL, backslashes, hidden keys, repeated parameters."""
    assert b"SECRET" in world.ask("GET", "/v2/keys/b/secret", who="root").body
    for path in PATHS:
        for query in QUERIES:
            wire = world.begin("GET", f"/v2/keys{path}{query}", who=who)
            world.settle()
            assert b"SECRET" not in wire.sent, (path, query)
        for method in ("PUT", "POST", "DELETE"):
            before = world.store.index
            world.begin(method, f"/v2/keys{path}?recursive=true", b"value=x", who)
            world.settle()
            changed = [event.key for event in world.store.history(before + 1) if event is not None]
            assert all(key.startswith("/a/") for key in changed), (method, path)


@pytest.mark.slow
@pytest.mark.every_build
def test_random_requests_on_keys_never_crash():
    rng, client = random.Random(4), Client()
    for _ in range(3000):
        data = random_request(rng)
        wire = Wire(client.router).send(data)
        assert not wire.crashes, (data, wire.crashes)
        assert wire.sent or client.server.readers or client.server.timers, data
        client.run_timers()
        readers, client.server.readers = client.server.readers, []
        for done in readers:
            done(None)
        if not wire.lost:
            wire.disconnect()
    client.store.check()
    assert client.store.watcher_count == 0
    assert client.put("/sound").status in (200, 201)


PAGES = words("users users/joe users/a/b roles roles/r roles/%ff enable")
BODIES = words(r"""
{"user":"joe","password":"x"} {"user":"joe","roles":["r"]} {"user":"joe","grant":["r"]} {"role":"r"}
{"role":"r","permissions":{"kv":{"read":["/*"],"write":null}}}
{"role":"r","grant":{"kv":{"read":5}}}
{"user":5} {"user":"joe","roles":{}} {"role":"r","revoke":[]} [] null 5 "x" {" {"user":"\ud800"}
{"USER":"joe","user":"ann"}
""")


@pytest.mark.slow
@pytest.mark.every_build
def test_random_requests_on_users_never_crash():
    rng, world = random.Random(5), AuthWorld().enabled()
    for _ in range(1000):
        page = rng.choice(PAGES)
        body = "".join(rng.choices(BODIES, k=rng.choice([1, 1, 1, 2]))).encode()
        method = rng.choice(["GET", "PUT", "PUT", "DELETE", "POST"])
        if page == "enable" and method == "DELETE":
            continue
        data = request(method, f"/v2/auth/{page}", body, [authorization("root")])
        wire = Wire(world.router).send(data)
        world.settle()
        assert not wire.crashes, (data, wire.crashes)
        assert wire.sent, data
