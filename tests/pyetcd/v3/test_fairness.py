"""Large requests are answered in steps, so that other clients need not wait.

The tests compare the lines that the longest turn of the event loop executes with those of the whole
request.
"""

import asyncio
import http.client
import json
import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from unittest.mock import patch

import pytest

from pyetcd.protocol.framing import frames as f
from pyetcd.protocol.messages.message import prefixed
from pyetcd.protocol.messages.rpc import PutRequest, RangeRequest
from pyetcd.testing import Server
from tests.support.executed_lines import LineCounter, counts_lines
from tests.support.http2 import field

pytestmark = pytest.mark.slow

KEYS = 20_000
RENEWALS = 1000
ALL = {"key": "aw==", "range_end": "bA=="}
# "k000" to "k002"
TENTH = {"key": "azAwMA==", "range_end": "azAwMg=="}


@contextmanager
def in_short_turns(server: Server, share: float = 1 / 10) -> Iterator[None]:
    """Fail if one turn of the server's event loop does more than this share of the block's work."""
    running, scheduler = server._backend._running, server._backend._member.server.scheduler
    totals, is_over = [0], False

    async def count() -> None:
        with LineCounter() as counter, patch.object(scheduler, "clock", counter.seconds):
            while not is_over:
                await asyncio.sleep(0)
                totals.append(counter.lines)

    counting = asyncio.run_coroutine_threadsafe(count(), running._loop)
    running.call(asyncio.sleep(0))  # Wait until the counting has begun.
    try:
        yield
    finally:
        is_over = True
        counting.result()
    assert max(after - before for before, after in pairwise(totals)) < share * totals[-1]


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    """Start a server with many keys."""
    with Server() as server:
        fill(server, lease=7)
        yield server


def fill(server: Server, lease: int) -> None:
    """Put many keys with a new lease."""
    member = server._backend._member

    async def put() -> None:
        store = member.server.applier.states[1].store
        store.grant_lease(lease, ttl=600, now=member.server.cluster_time())
        for number in range(KEYS):
            store.put(PutRequest(b"k%06d" % number, b"%0100d" % (number * 7 % KEYS), lease))

    server._backend._running.call(put())


def post(server: Server, path: str, body: str) -> bytes:
    """Return the answer to a request."""
    client = http.client.HTTPConnection("127.0.0.1", server.port, timeout=60)
    client.request("POST", path, body)
    response = client.getresponse()
    text = response.read()
    client.close()
    assert response.status == 200, text[:200]
    return text


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/v3/kv/range", json.dumps(ALL)),
        ("/v3/kv/range", json.dumps(ALL | {"sort_order": "DESCEND", "sort_target": "VALUE"})),
        ("/v3/kv/range", json.dumps(ALL | {"limit": 3, "sort_target": "VALUE"})),
        ("/v3/kv/range", json.dumps(ALL | {"min_mod_revision": "2"})),
        ("/v3/lease/timetolive", json.dumps({"ID": "7", "keys": True})),
        ("/v3/kv/txn", json.dumps({"success": [{"request_range": ALL}] * 3})),
        # So many that the member measures them first
        ("/v3/kv/txn", json.dumps({"success": [{"request_range": TENTH}] * 10})),
        ("/v3/lease/keepalive", '{"ID": "5"}' * RENEWALS),
    ],
    ids=[
        "range",
        "sorted",
        "limited",
        "filtered",
        "lease",
        "transaction",
        "measured",
        "keepalives",
    ],
)
@counts_lines
def test_large_request_does_not_starve_others(server: Server, path: str, body: str) -> None:
    with in_short_turns(server):
        answer = post(server, path, body)
    # Each key begins like this in base64.
    wanted = 3 if "limit" in body else KEYS * max(1, body.count(ALL["range_end"]))
    assert answer.count(b'"azA') == wanted or answer.count(b'"ID"') == RENEWALS


def metrics(server: Server) -> str:
    client = http.client.HTTPConnection("127.0.0.1", server.port, timeout=60)
    client.request("GET", "/metrics")
    text = client.getresponse().read().decode()
    client.close()
    return text


def watch(server: Server, requests: list[dict[str, object]], responses: int) -> None:
    """Send requests of one stream, and check that they are answered in short turns."""
    client = http.client.HTTPConnection("127.0.0.1", server.port, timeout=60)
    with in_short_turns(server):
        client.request("POST", "/v3/watch", "".join(map(json.dumps, requests)))
        response = client.getresponse()
        for _ in range(responses):
            assert response.readline()
    client.sock.shutdown(socket.SHUT_RDWR)
    client.close()
    while "etcd_debugging_mvcc_watcher_total 0" not in metrics(server):
        time.sleep(0.01)  # Otherwise the next test could write 20,000 keys for 3,000 watches.


@counts_lines
def test_progress_requests_do_not_starve_others(server: Server) -> None:
    requests = [{"create_request": ALL}] * 3000 + [{"progress_request": {}}] * 1000
    watch(server, requests, responses=4000)


@counts_lines
def test_deletion_with_a_lease_does_not_starve_others(server: Server) -> None:
    """Also for those who wait for the events, which come in one response."""
    fill(server, lease=8)
    header = json.loads(post(server, "/v3/kv/range", '{"key": "eA=="}'))["header"]
    client = http.client.HTTPConnection("127.0.0.1", server.port, timeout=60)
    client.request("POST", "/v3/watch", json.dumps({"create_request": ALL}))
    response = client.getresponse()
    response.readline()
    # The deletion itself is one step.
    with in_short_turns(server, share=1 / 4):
        post(server, "/v3/lease/revoke", '{"ID": "8"}')
        events = json.loads(response.readline())["result"]["events"]
    client.close()
    assert len(events) == KEYS
    assert {event["type"] for event in events} == {"DELETE"}
    # Watches of the past receive the same events.
    past = {"create_request": ALL | {"start_revision": int(header["revision"]) + 1}}
    watch(server, [past], responses=2)


def resident_megabytes() -> int:
    status = Path("/proc/self/status").read_text()
    return int(status.split("VmRSS:")[1].split()[0]) // 1024


@pytest.mark.skipif(not Path("/proc/self/status").exists(), reason="needs /proc")
def test_unread_responses_need_little_memory() -> None:
    """Only the requests wait, not 500 answers of a megabyte."""
    call = b"".join(
        field(name, value)
        for name, value in (
            (b":method", b"POST"),
            (b":scheme", b"http"),
            (b":path", b"/etcdserverpb.KV/Range"),
            (b"content-type", b"application/grpc"),
        )
    )
    body = prefixed(RangeRequest(b"k").encode())
    with Server() as server, socket.create_connection(("127.0.0.1", server.port)) as client:
        server.client.put("k", b"v" * 1_000_000)
        before = resident_megabytes()
        client.sendall(f.PREFACE + f.frame(f.SETTINGS, 0, f.CONNECTION, b""))
        for number in range(1, 1000, 2):
            head = f.frame(f.HEADERS, f.END_HEADERS, f.number(number), call)
            client.sendall(head + f.frame(f.DATA, f.END_STREAM, f.number(number), body))
        for _ in range(20):
            # The member goes on with other requests.
            assert len(server.client.get("k").value) == 1_000_000
        assert resident_megabytes() - before < 100
