"""Tests of the start of a proxy, and of the file that it leaves for the next one."""

import asyncio
import json
import logging
from pathlib import Path

import pytest

from pyetcd.config import Config, parse
from pyetcd.http import ListenError
from pyetcd.member.bootstrap import BootstrapError
from pyetcd.proxy import Proxy
from scripts.harness.processes import free_port
from tests.pyetcd.proxy.proxies import CLOSE
from tests.support.http import request
from tests.support.upstream import Upstream, answering, exchange

# Slow for reading the machine's certificates, with every start.
pytestmark = [pytest.mark.asyncio, pytest.mark.slow]

HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi"


def members_answer(peer_url: str, client_url: str) -> bytes:
    """Return the answer to `/members` of a cluster with one member."""
    listed = [{"id": 1, "peerURLs": [peer_url], "name": "a", "clientURLs": [client_url]}]
    body = json.dumps(listed).encode()
    head = b"HTTP/1.1 200 OK\r\nX-Etcd-Cluster-ID: 9\r\nContent-Length: %d\r\n\r\n"
    return head % len(body) + body


def config_of(directory: Path, port: int, *flags: str) -> Config:
    """Return the configuration of a proxy on this port."""
    own = ["-proxy", "on", "-data-dir", str(directory), "-proxy-dial-timeout", "30000"]
    return parse([*own, "-listen-client-urls", f"http://127.0.0.1:{port}", *flags], {})


async def test_proxy_restarts_with_its_cluster_file(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """The second start ignores the flag and the token."""
    caplog.set_level(logging.INFO)
    port = free_port()
    ask = request("GET", "/v2/keys/", headers=["Connection: close"])
    async with Upstream(answering(OK)) as client_side, Upstream(answering(b"")) as peer_side:
        peer_side.act = answering(members_answer(peer_side.url, client_side.url))
        for flag, value in (
            ("-initial-cluster", f"a={peer_side.url}"),
            ("-discovery", "http://nowhere.invalid/token"),
            ("-discovery-srv", "nowhere.invalid"),
        ):
            proxy = await Proxy.start(config_of(tmp_path, port, flag, value))
            try:
                assert await exchange(port, ask) == [(200, b"hi")]
            finally:
                await proxy.stop()
        stored = json.loads((tmp_path / "proxy" / "cluster").read_text())
        assert stored == {"PeerURLs": [peer_side.url]}
    messages = caplog.messages
    assert f"listening for client requests on http://127.0.0.1:{port}" in messages
    file = tmp_path / "proxy" / "cluster"
    for way in ("discovery token", "DNS SRV discovery"):
        assert (
            f"{way} ignored since the proxy has already been initialized. Valid cluster file found"
            f' at "{file}"'
        ) in messages


async def test_proxy_that_fails_to_start_closes_its_port(tmp_path: Path) -> None:
    port = free_port()
    first = await Proxy.start(config_of(tmp_path, port, "-initial-cluster", "a=http://127.0.0.1:1"))
    try:
        with pytest.raises(ListenError, match="address already in use"):
            await Proxy.start(config_of(tmp_path, port))
    finally:
        await first.stop()
    (tmp_path / "proxy" / "cluster").write_text("{")
    for _ in range(2):
        with pytest.raises(BootstrapError, match="cannot read the peer urls"):
            await Proxy.start(config_of(tmp_path, port))


@pytest.mark.parametrize(
    ("flags", "sent", "is_forwarded"),
    [
        ([], request("PUT", headers=CLOSE), True),
        ([], request("PUT", headers=[*CLOSE, "Origin: http://a"]), False),
        (["-cors=http://a"], request("PUT", headers=[*CLOSE, "Origin: http://a"]), True),
        (["-cors=http://b"], request("PUT", headers=[*CLOSE, "Origin: http://a"]), False),
        (["-host-whitelist=other"], request("GET", headers=CLOSE), False),
        ([], request("GET", headers=[*CLOSE, "Accept-Language: en"]), False),
        (["-host-whitelist=*,x"], request("GET", headers=[*CLOSE, "Accept-Language: en"]), True),
        (["-proxy=readonly"], request("GET", headers=CLOSE), True),
        (["-proxy=readonly"], request("POST", "/v3/kv/txn", headers=CLOSE), False),
        ([], HTTP2_PREFACE, True),
        (["-proxy=readonly"], HTTP2_PREFACE, False),
    ],
)
async def test_flags_decide_which_requests_reach_a_member(
    tmp_path: Path, flags: list[str], sent: bytes, is_forwarded: bool
) -> None:
    port = free_port()
    async with Upstream(answering(OK)) as member, Upstream(answering(b"")) as peer:
        peer.act = answering(members_answer(peer.url, member.url))
        config = config_of(tmp_path, port, f"-initial-cluster=a={peer.url}", *flags)
        proxy = await Proxy.start(config)
        try:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(sent)
            await reader.read(1)
            writer.close()
        finally:
            await proxy.stop()
    assert bool(member.requests) == is_forwarded
