"""Requests that no client should send do not harm a member."""

import random
import socket
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from scripts.harness.processes import Cluster, Member
from tests.pyetcd.v2.api.random_requests import random_request

pytestmark = pytest.mark.slow

HEAD = (
    b"PUT /v2/keys/k HTTP/1.1\r\nHost: x\r\nConnection: close\r\n"
    b"Content-Type: application/x-www-form-urlencoded\r\n"
)
MEBIBYTE = 1 << 20


@pytest.fixture
def member(tmp_path: Path) -> Iterator[Member]:
    with Cluster(tmp_path, size=1) as cluster:
        yield cluster.members[0]


def exchange(member: Member, data: bytes) -> bytes:
    """Send bytes on a new connection, and return everything that the member answers."""
    host, _, port = member.client_url.removeprefix("http://").partition(":")
    received = b""
    with closing(socket.create_connection((host, int(port)), 10)) as client:
        try:
            client.sendall(data)
            client.shutdown(socket.SHUT_WR)
            while part := client.recv(65536):
                received += part
        except OSError:
            pass  # the member has closed the connection
    return received


def test_damaged_requests_do_not_harm_a_member(member: Member) -> None:
    rng = random.Random(8)
    request = HEAD + b"Content-Length: 7\r\n\r\nvalue=x"
    for _ in range(300):
        damaged = bytearray(request)
        for _ in range(rng.randrange(1, 6)):
            damaged[rng.randrange(len(damaged))] = rng.randrange(256)
        answer = exchange(member, bytes(damaged))
        assert answer == b"" or answer.startswith(b"HTTP/1."), bytes(damaged)
    assert member.put("after", "1").status == 201


def test_member_restarts_with_everything_that_it_accepted(member: Member) -> None:
    rng = random.Random(9)
    requests = [random_request(rng) for _ in range(1500)]
    plain = [data for data in requests if b"wait=" not in data and b"ttl=" not in data]
    assert exchange(member, b"".join(plain)).count(b"HTTP/1.1 201") > 20
    for value in (b"\xff" * MEBIBYTE, b"%3C" * MEBIBYTE, b"x" * 9 * MEBIBYTE):
        body = b"value=" + value
        head = b"Content-Length: %d\r\n\r\n" % len(body)
        assert exchange(member, HEAD + head + body).startswith(b"HTTP/1.1 20")
    _, before = member.contents()
    member.kill()
    member.start()
    member.wait_serving()
    assert member.contents()[1] == before
