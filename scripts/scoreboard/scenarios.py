"""Scenarios in which every client is well-behaved, although some are slow."""

import copy
import queue
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Final

import grpc

from pyetcd.protocol.messages.auth import Permission, Type
from pyetcd.protocol.messages.auth_service import AuthenticateResponse
from pyetcd.protocol.messages.rpc import (
    RangeRequest,
    RangeResponse,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)
from scripts.bench.fairness import END, FIRST, LARGE, Target
from scripts.harness.processes import Member, wait_for
from scripts.harness.s3_server import isolate_aws
from scripts.scoreboard.meter import Meter, Scenario
from scripts.scoreboard.slow_peers import slow_link, stalled_bucket

# A deadline for calls that must not hang the scoreboard
PATIENCE_SECONDS: Final = 60
PAUSE_SECONDS: Final = 0.1


def fill(target: Target, count: int, value: bytes = LARGE) -> None:
    for number in range(count):
        target.call("KV.Put", b"k/%d" % number, value)


def slow_client(member: Member, bytes_per_second: float) -> Target:
    distant = copy.copy(member)
    distant.client_url = slow_link(member.client_url, bytes_per_second)
    return Target(distant, 0)


def start_list(target: Target) -> Any:
    return target.method("unary_unary", "KV.Range").future(
        RangeRequest(FIRST, END), timeout=PATIENCE_SECONDS
    )


@contextmanager
def watches(target: Target, keys: list[bytes], token: str = "") -> Iterator[Any]:
    """Request a watch for each key on one stream, and yield the decoded responses."""
    requests: queue.SimpleQueue[WatchRequest | None] = queue.SimpleQueue()
    for key in keys:
        requests.put(WatchRequest(WatchCreateRequest(key)))
    metadata = [("token", token)] if token else []
    watch = target.method("stream_stream", "Watch.Watch")
    responses = watch(iter(requests.get, None), PATIENCE_SECONDS, metadata)
    try:
        yield map(WatchResponse.decode, responses)
    finally:
        responses.cancel()
        requests.put(None)


def watch_beside_slow_list(meter: Meter, *, shares_connection: bool) -> None:
    """A client lists 30 MB at 8 MB/s, while it watches a key that it or another client writes."""
    with meter.member() as member:
        other, slow = Target(member, 0), slow_client(member, 8e6)
        fill(other, 30)
        writer = slow if shares_connection else other
        with watches(slow, [b"config"]) as responses:
            next(responses)
            listing = start_list(slow)
            while not listing.done():
                with meter.request("event"):
                    writer.call("KV.Put", b"config")
                    next(responses)
                time.sleep(PAUSE_SECONDS)
        assert len(RangeResponse.decode(listing.result()).kvs) == 30


def list_above_budget(meter: Meter) -> None:
    """A list with the limit that kube-apiserver uses is larger than the connection budget."""
    with meter.member(f"--quota-connection-bytes={32 << 20}") as member:
        target = Target(member, 0)
        fill(target, 50)
        for name in ("KV.Range", "KV.RangeStream"):
            with meter.request("list"):
                call = target.method("unary_stream", name)
                responses = call(RangeRequest(FIRST, END, 10_000), PATIENCE_SECONDS)
                assert sum(map(len, responses)) > 50 * len(LARGE)


def raised_limit(meter: Meter) -> None:
    """Writes fill a container. They must resume once its limit is raised, without other steps."""
    with meter.member(limit_mib=1024) as member:
        meter.set_limit("memory.high", 128)
        wait_for(lambda: "a limit of 128 MiB" in member.log, PATIENCE_SECONDS, "the new plan")
        target = Target(member, 0)

        def is_accepted(key: bytes) -> bool:
            try:
                return bool(target.call("KV.Put", key, LARGE[:500_000]))
            except grpc.RpcError as error:
                if "space exceeded" not in error.details():
                    raise
                time.sleep(PAUSE_SECONDS)
                return False

        assert not all(is_accepted(b"k/%d" % number) for number in range(300))
        meter.set_limit("memory.high", 1024)
        wait_for(partial(is_accepted, b"later"), 45, "writes to resume")
        with meter.request("put"):
            target.call("KV.Put", b"last", LARGE)


def late_readers(meter: Meter) -> None:
    """In a 256 MiB container, 16 clients list 20 MB and wait five seconds before they read."""
    with meter.member(limit_mib=256) as member:
        writer = Target(member, 0)
        fill(writer, 200, bytes(100_000))
        fill(writer, 60, bytes(100_000))
        readers = [Target(member, 0) for _ in range(16)]
        request = RangeRequest(FIRST, END)
        lists = [
            reader.method("unary_stream", "KV.Range")(request, PATIENCE_SECONDS)
            for reader in readers
        ]
        time.sleep(5)
        for responses in lists:
            with meter.request("list"):
                next(responses)
        with meter.request("put"):
            writer.call("KV.Put", b"small")
        with meter.request("old read"):
            writer.call("KV.Range", b"k/0", revision=2)


def stalled_backup(meter: Meter) -> None:
    """A client overwrites a key 80 times while the upload of a scheduled backup hangs."""
    is_uploading = threading.Event()
    quota = f"--quota-backend-bytes={32 << 20}"
    with stalled_bucket(is_uploading) as url, meter.member(quota) as member:
        fill(Target(member, 0), 25)
        member.kill()
        isolate_aws(meter.patch, url)
        member.flags += ["--backup-dir=s3://backups/test", "--backup-changes-interval=0"]
        member.start()
        member.wait_serving()
        assert is_uploading.wait(PATIENCE_SECONDS)
        writer = Target(member, 0)
        for _ in range(80):
            with meter.request("put"):
                writer.call("KV.Put", b"hot", LARGE)


def slow_list_under_overwrites(flags: list[str], limit_mib: int, meter: Meter) -> None:
    """A client lists 30 MB at 6 MB/s, while another one overwrites every key three times."""
    with meter.member(*flags, limit_mib=limit_mib) as member:
        writer = Target(member, 0)
        fill(writer, 30)
        reader = slow_client(member, 6e6)
        reader.call("KV.Range", b"small")
        listing = start_list(reader)
        time.sleep(3 * PAUSE_SECONDS)
        # Starting at the end keeps the versions pinned for as long as possible.
        for number in 3 * sorted(range(30), key=str, reverse=True):
            with meter.request("put"):
                writer.call("KV.Put", b"k/%d" % number, LARGE)
        assert len(RangeResponse.decode(listing.result()).kvs) == 30


def order_of_watch_responses(meter: Meter) -> None:
    """A refused watch has no ID, so the responses must be in the order of the requests."""
    with meter.member("--bcrypt-cost=4") as member:
        target = Target(member, 0)
        for name in ("root", "app"):
            target.call("Auth.UserAdd", name, "secret")
            target.call("Auth.RoleAdd", name)
            target.call("Auth.UserGrantRole", name, name)
        target.call("Auth.RoleGrantPermission", "app", Permission(Type.READ, b"allowed"))
        target.call("Auth.AuthEnable")
        token = AuthenticateResponse.decode(target.call("Auth.Authenticate", "app", "secret")).token
        keys = [b"forbidden", b"allowed"] * 10
        for _ in range(20):
            with meter.request("watch"), watches(target, keys, token) as responses:
                assert [next(responses).canceled for _ in keys] == [True, False] * 10


ROWS: Final[dict[str, Scenario]] = {
    "slow link, another client writes": partial(watch_beside_slow_list, shares_connection=False),
    "slow link, the reader writes": partial(watch_beside_slow_list, shares_connection=True),
    "list above the budget": list_above_budget,
    "late readers": late_readers,
    "order of watch responses": order_of_watch_responses,
    "raised memory limit": raised_limit,
    "overwrites, stalled backup": stalled_backup,
    "overwrites, slow list, small quota": partial(
        slow_list_under_overwrites, [f"--quota-backend-bytes={36 << 20}"], 0
    ),
    "overwrites, slow list, container": partial(slow_list_under_overwrites, [], 160),
    "overwrites, slow list, full container": partial(slow_list_under_overwrites, [], 128),
}
