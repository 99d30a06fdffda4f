"""Watches use limited memory, and none after their end."""

import asyncio
import re
import socket
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from scripts.harness.processes import Cluster, Member, wait_for

pytestmark = pytest.mark.slow

WATCHES = 10_000
AT_ONCE = 500
# Memory allocators keep some of the freed memory.
SLACK_KIB = 3 * 1024
# The unread events that a member keeps for a client; see `pyetcd.http.Limits`.
STREAM_BYTES = 4 << 20
ELECTION_TIMEOUTS_SECONDS = 5.0


@pytest.fixture
def member(tmp_path: Path) -> Iterator[Member]:
    with Cluster(tmp_path, size=1) as cluster:
        yield cluster.members[0]


def address(member: Member) -> tuple[str, int]:
    host, _, port = member.client_url.removeprefix("http://").partition(":")
    return host, int(port)


def watch_request(path: str) -> bytes:
    return f"GET /v2/keys/{path} HTTP/1.1\r\nHost: x\r\n\r\n".encode()


def watchers(member: Member) -> int:
    count: int = member.request("GET", "/v2/stats/store").json()["watchers"]
    return count


def resident_kib(member: Member) -> int:
    """Return the memory of the process."""
    assert member.process is not None
    status = Path(f"/proc/{member.process.pid}/status").read_text()
    found = re.search(r"VmRSS:\s+(\d+) kB", status)
    assert found is not None
    return int(found[1])


async def watch_and_leave(member: Member, count: int) -> None:
    """Start `count` watches of all kinds at the same time, and end them after their headers."""
    host, port = address(member)

    async def one(number: int) -> None:
        kind = ("wait=true", "wait=true&recursive=true", "wait=true&stream=true")[number % 3]
        reader, writer = await asyncio.open_connection(host, port)
        writer.write(watch_request(f"dir/{number % 7}?{kind}"))
        head = await reader.readuntil(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 200 "), head
        if number % 2:
            writer.transport.abort()
        else:
            writer.close()

    await asyncio.gather(*(one(number) for number in range(count)))


def test_closed_watches_leak_no_memory_or_descriptors(member: Member) -> None:
    def settled() -> bool:
        return watchers(member) == 0 and len(member.descriptors()) <= descriptors

    def come_and_go() -> None:
        for _ in range(WATCHES // AT_ONCE):
            asyncio.run(watch_and_leave(member, AT_ONCE))

    come_and_go()  # The heap needs this many rounds to reach its size.
    wait_for(lambda: watchers(member) == 0, 10, "the first watches to end")
    descriptors = len(member.descriptors())
    before = resident_kib(member)
    come_and_go()
    wait_for(settled, 10, "watches and connections to end")
    assert resident_kib(member) - before < SLACK_KIB
    assert member.put("dir/0", "x").status == 201


def test_stalled_stream_is_closed(member: Member) -> None:
    with closing(socket.socket()) as client:
        # A small buffer, so that the kernel keeps few unread bytes.
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        client.connect(address(member))
        client.sendall(watch_request("big?wait=true&stream=true"))
        wait_for(lambda: watchers(member) == 1, 10, "the stream")
        before = resident_kib(member)
        sent = 0
        while watchers(member) and sent < 100 * STREAM_BYTES:
            sent += len(member.put("big", "x" * 100_000).body)
        assert STREAM_BYTES < sent < 10 * STREAM_BYTES
        assert resident_kib(member) - before < 20 * STREAM_BYTES // 1024
        client.settimeout(10)
        received = 0
        try:
            while part := client.recv(1 << 20):
                received += len(part)
        except ConnectionResetError:
            pass
        assert received < sent, "the stream was not closed"


def test_watch_continues_while_there_is_no_leader(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster, closing(socket.socket()) as client:
        survivor, *others = cluster.members
        client.connect(address(survivor))
        client.sendall(watch_request("k?wait=true"))
        client.settimeout(10)
        head = client.recv(65536)
        assert head.startswith(b"HTTP/1.1 200 ")
        for other in others:
            other.kill()
        client.settimeout(ELECTION_TIMEOUTS_SECONDS)
        began = time.monotonic()
        with pytest.raises(TimeoutError):
            client.recv(65536)
        assert time.monotonic() - began >= ELECTION_TIMEOUTS_SECONDS - 0.1
        for other in others:
            other.start()
        # An attempt that has timed out may still create the key.
        wait_for(lambda: survivor.put("k", "after").status in (200, 201), 30, "a leader")
        client.settimeout(10)
        assert b'"value":"after"' in client.recv(65536)
