"""Greedy clients and their bystanders under a memory cap."""

import json
import os
import queue
import random
import re
import socket
import sys
import time
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import grpc
import pytest

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.lease import LeaseGrantRequest, LeaseGrantResponse
from pyetcd.protocol.messages.rpc import (
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)
from scripts.harness.processes import IMPORT_PATH, Cluster, Member, key_path, wait_for

SEEDS = int(os.environ.get("PYETCD_GREEDY_SEEDS", "1"))
CLIENTS = 3
REQUESTS = 60 if SEEDS == 1 else 500
LIMIT_BYTES = 160 << 20
LARGE = 1_000_000
LARGE_VALUE = b64encode(b"v" * LARGE).decode()
REFUSALS = ("database space exceeded", "too many requests")


def text(data: bytes) -> str:
    return b64encode(data).decode()


def call(member: Member, path: str, body: dict[str, Any]) -> dict[str, Any]:
    """Return the response of the JSON gateway, which must be a success or a refusal for space."""
    response = member.request("POST", f"/v3/{path}", body=body, seconds=60)
    result: dict[str, Any] = response.json()
    assert response.status == 200 or any(refusal in result["message"] for refusal in REFUSALS), (
        result
    )
    return result


class GreedyClient:
    """Each public method tries to make the member hold more memory."""

    def __init__(self, member: Member, seed: str) -> None:
        self._member = member
        self._random = random.Random(seed)
        self._stalled: list[socket.socket] = []

    def _name(self) -> bytes:
        return b"k/%x" % self._random.getrandbits(60)

    def new_key(self) -> None:
        call(self._member, "kv/put", {"key": text(self._name()), "value": LARGE_VALUE})

    def same_key(self) -> None:
        call(self._member, "kv/put", {"key": text(b"hot"), "value": LARGE_VALUE})

    def small_keys(self) -> None:
        prefix = self._random.choice([b"hot/", self._name()])
        keys = [text(b"%b%d" % (prefix, number)) for number in range(128)]
        value = text(bytes(self._random.choice([0, 8000])))
        puts = [{"request_put": {"key": key, "value": value}} for key in keys]
        call(self._member, "kv/txn", {"success": puts})

    def lease(self) -> None:
        call(self._member, "lease/grant", {"TTL": 9_000_000_000})

    def permission(self) -> None:
        role = self._name().decode()
        if "header" in call(self._member, "auth/role/add", {"name": role}):
            permission = {"key": LARGE_VALUE}
            call(self._member, "auth/role/grant", {"name": role, "perm": permission})

    def v2_key(self) -> None:
        key = self._random.choice([b"hot", self._name()]).decode()
        response = self._member.request(
            "PUT", key_path(key), form={"value": "v" * LARGE}, seconds=60
        )
        assert response.status < 300 or any(
            refusal.encode() in response.body for refusal in REFUSALS
        )

    def delete_and_disarm(self) -> None:
        prefix = b"k/%x" % self._random.randrange(16)
        call(
            self._member, "kv/deleterange", {"key": text(prefix), "range_end": text(prefix + b"~")}
        )
        for alarm in call(self._member, "maintenance/alarm", {}).get("alarms", []):
            call(self._member, "maintenance/alarm", {"action": "DEACTIVATE", **alarm})

    def unread_range(self) -> None:
        """Begin a read of all keys, which keeps their old versions, and never take the response."""
        self._close(keep=1)
        url = urlsplit(self._member.client_url)
        body = json.dumps({"key": text(b"\0"), "range_end": text(b"\0")}).encode()
        stalled = socket.create_connection((url.hostname, url.port))
        head = b"POST /v3/kv/range HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n"
        stalled.sendall(head % len(body) + body)
        self._stalled.append(stalled)

    def _close(self, keep: int) -> None:
        while len(self._stalled) > keep:
            self._stalled.pop(0).close()

    def __call__(self) -> None:
        large = [self.new_key, self.same_key, self.small_keys, self.permission, self.v2_key]
        others = [self.lease, self.delete_and_disarm, self.unread_range]
        weights = [*[self._random.random() for _ in large], *[0.1 for _ in others]]
        try:
            for action in self._random.choices([*large, *others], weights, k=REQUESTS):
                action()
        finally:
            self._close(keep=0)


def peak_memory(member: Member) -> int:
    """Return the highest resident size, less the files that the kernel can drop."""
    assert member.process is not None
    status = Path(f"/proc/{member.process.pid}/status").read_text()
    sizes = {name: int(size) << 10 for name, size in re.findall(r"(\w+):\s+(\d+) kB", status)}
    return sizes["VmHWM"] - sizes["RssFile"]


def capped_command(directory: Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return the command for a member whose memory limit is enforced."""
    for name, content in ("proc/self/cgroup", "0::/"), ("sys/fs/cgroup/memory.max", LIMIT_BYTES):
        (directory / name).parent.mkdir(parents=True)
        (directory / name).write_text(f"{content}\n")
    monkeypatch.setenv("PYTHONPATH", IMPORT_PATH)
    return [sys.executable, "-m", "scripts.harness.capped_member", str(directory)]


def check_survival(tmp_path, monkeypatch, quota, seed):
    """Check that a member stays within its memory cap and restarts with its data."""
    command = capped_command(tmp_path, monkeypatch)
    retention = ["--auto-compaction-retention=8"] if seed % 2 == 0 else []
    flags = [f"--quota-backend-bytes={quota}", f"--quota-connection-bytes={24 << 20}", *retention]
    with Cluster(tmp_path, size=1, flags=flags, command=command) as cluster:
        (member,) = cluster.members
        marker = {"key": text(b"marker")}
        call(member, "kv/put", {**marker, "value": text(b"kept")})
        with ThreadPoolExecutor(CLIENTS) as pool:
            clients = [GreedyClient(member, f"{seed} {number}") for number in range(CLIENTS)]
            for client in [pool.submit(client) for client in clients]:
                client.result()
        assert peak_memory(member) < LIMIT_BYTES
        assert "no space for a write" in member.log, "the clients were not greedy enough"
        everything = {"key": text(b"\0"), "range_end": text(b"\0"), "count_only": True}
        count = call(member, "kv/range", everything)["count"]
        member.kill()
        member.start()
        # Not /health, which fails during an alarm.
        wait_for(lambda: member.log.count("ready to serve") == 2 or None, 60, "the restart")
        assert call(member, "kv/range", everything)["count"] == count
        assert call(member, "kv/deleterange", marker)["deleted"] == "1"
        assert peak_memory(member) < LIMIT_BYTES
        assert "MemoryError" not in member.log


LIST = RangeRequest(b"list/", b"list0")
LISTED_KEYS = 100


class Program:
    """A gRPC connection with a watch. Any error or long wait of a well-behaved call fails."""

    def __init__(self, member: Member, name: bytes) -> None:
        options = [
            ("grpc.max_receive_message_length", -1),
            ("grpc.use_local_subchannel_pool", 1),
            # Otherwise, the client would buffer whole responses that the program does not read.
            ("grpc.http2.bdp_probe", 0),
            # Ping the member, and drop the connection if it does not respond.
            ("grpc.keepalive_time_ms", 500),
            ("grpc.http2.ping_timeout_ms", 10_000),
            ("grpc.http2.max_pings_without_data", 0),
        ]
        self.channel = grpc.insecure_channel(urlsplit(member.client_url).netloc, options)
        self._name = name
        self._requests = queue.SimpleQueue()
        self._requests.put(WatchRequest(WatchCreateRequest(name)))
        watch = self.channel.stream_stream(
            "/etcdserverpb.Watch/Watch", Message.encode, WatchResponse.decode
        )
        self._events = watch(iter(self._requests.get, None), timeout=120)
        assert next(self._events).created
        grant = self.channel.unary_unary(
            "/etcdserverpb.Lease/LeaseGrant", Message.encode, LeaseGrantResponse.decode
        )
        self._lease_id = grant(LeaseGrantRequest(TTL=600), timeout=25).ID

    def keep_alive(self) -> None:
        method = self.channel.stream_unary(
            "/etcdserverpb.Lease/LeaseKeepAlive", Message.encode, LeaseKeepAliveResponse.decode
        )
        # If its commit takes over half a second, a renewal reports only the time that is left.
        assert method(iter([LeaseKeepAliveRequest(self._lease_id)]), timeout=25).TTL > 0

    def call(self, name: str, request: Message, response: type[Message]) -> Any:
        method = self.channel.unary_unary(
            f"/etcdserverpb.KV/{name}", Message.encode, response.decode
        )
        return method(request, timeout=25)

    def list_without_reading(self) -> Any:
        return self.channel.unary_stream("/etcdserverpb.KV/Range", Message.encode)(LIST)

    def write_watch_and_list(self) -> None:
        revision = self.call("Put", PutRequest(self._name, b"v"), PutResponse).header.revision
        assert [event.kv.mod_revision for event in next(self._events).events] == [revision]
        assert len(self.call("Range", LIST, RangeResponse).kvs) == LISTED_KEYS
        self.keep_alive()

    def close(self) -> None:
        self._requests.put(None)
        self.channel.close()


def check_bystanders(tmp_path, monkeypatch, flags):
    """Check that clients which stop reading do not affect other clients."""
    command = capped_command(tmp_path, monkeypatch)
    with Cluster(tmp_path, size=1, flags=flags, command=command) as cluster, ExitStack() as closing:
        (member,) = cluster.members
        programs = [Program(member, b"program %d" % number) for number in range(9)]
        for program in programs:
            closing.callback(program.close)
        bystander, *greedy = programs
        for number in range(LISTED_KEYS + 10):
            put = PutRequest(b"list/%d" % (number % LISTED_KEYS), bytes(150_000))
            bystander.call("Put", put, PutResponse)
        for _ in range(2):
            stalled = [program.list_without_reading() for program in greedy for _ in range(2)]
            # Long enough for the member to measure its memory
            deadline = time.monotonic() + 2.5
            while time.monotonic() < deadline:
                bystander.write_watch_and_list()
                greedy[0].write_watch_and_list()
            for stream in stalled:
                stream.cancel()
            bystander.write_watch_and_list()
        assert (
            bystander.call("Range", RangeRequest(b"list/0", revision=2), RangeResponse).count == 1
        )
        assert "alarms" not in call(member, "maintenance/alarm", {})
        assert peak_memory(member) < LIMIT_BYTES
