"""Clients such as `nc -N` close their side of the connection after sending a request."""

import json
import socket

import pytest

from pyetcd.testing import Cluster, Server


@pytest.mark.parametrize(
    ("path", "field"),
    [
        ("/v3/history/changes", "events"),
        ("/v3/history/compare", "differences"),
        ("/v3/history/revert", "deleted"),
        ("/v3/kv/range", "kvs"),
    ],
)
def test_half_closed_connection_gets_its_response(etcd: Server, path: str, field: str) -> None:
    etcd.client.put("a", "1")
    revision = "from_revision" if "compare" in path else "revision"
    body = json.dumps({"key": "YQ==", revision: 2 if "range" in path else 1})
    head = f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n"
    with socket.create_connection((etcd.host, etcd.port), timeout=30) as connection:
        connection.sendall((head + body).encode())
        connection.shutdown(socket.SHUT_WR)
        response = b"".join(iter(lambda: connection.recv(65536), b""))
    assert field in json.loads(response.partition(b"\r\n\r\n")[2])


@pytest.mark.slow
def test_unlock_that_a_paused_member_reads_late_is_dropped(etcd_cluster: Cluster) -> None:
    etcd = etcd_cluster.followers[0]
    etcd.client.put("a", "1")
    body = json.dumps({"key": "YQ=="})
    head = (
        f"POST /v3/lock/unlock HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n"
    )
    etcd.pause()
    with socket.create_connection((etcd.host, etcd.port), timeout=30) as connection:
        connection.sendall((head + body).encode())
        connection.shutdown(socket.SHUT_WR)
        etcd.resume()
        response = b"".join(iter(lambda: connection.recv(65536), b""))
    assert b"context canceled" in response
    assert etcd.client.get_value("a") == b"1"
