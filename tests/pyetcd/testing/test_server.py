"""Servers for tests: quick, empty, and under control."""

import asyncio
import errno
import socket
import ssl
import sys
import threading
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from random import Random
from typing import Any
from urllib.error import HTTPError, URLError

import pytest

from pyetcd.backup.reading import read
from pyetcd.client import AsyncClient, KeyValue, Unavailable
from pyetcd.config import ConfigError
from pyetcd.testing import Server, network
from pyetcd.testing.certificates import Authority
from pyetcd.testing.gateway import call
from pyetcd.testing.network import Port
from scripts.harness.processes import wait_for
from tests.pyetcd.testing.calls import SECONDS, get_v2, put_for, put_v2, stop_clock


def test_server_stores_keys_of_both_apis() -> None:
    with Server() as etcd:
        assert etcd.endpoints == [etcd.url] == [f"http://{etcd.host}:{etcd.port}"]
        etcd.client.put("k", "3")
        put_v2(etcd, "k", "2")
        assert (etcd.client.get("k").value, get_v2(etcd, "k")) == (b"3", "2")


def test_server_starts_and_stops_in_a_coroutine() -> None:
    async def use() -> KeyValue | None:
        async with Server() as etcd, AsyncClient(etcd.url) as client:
            await client.put("k", "v")
            found = await client.get("k")
        assert not etcd.is_running
        return found

    assert asyncio.run(use()).value == b"v"


def test_client_that_a_test_has_closed_is_replaced(etcd: Server) -> None:
    with etcd.client as client:
        client.put("k", "v")
    assert etcd.client.get_value("k") == b"v"


def test_two_servers_have_different_keys() -> None:
    with Server() as one, Server() as other:
        one.client.put("k", "v")
        assert other.client.get("k") is None


def test_reserved_ports_are_not_chosen_again(monkeypatch: pytest.MonkeyPatch) -> None:
    with ExitStack() as closing:
        numbers = []
        for _ in range(2):
            monkeypatch.setattr(network, "_random", Random(1))
            port = Port()
            closing.callback(port.close)
            numbers.append(port.number)
    assert numbers[0] != numbers[1]


def test_ports_that_browsers_block_are_not_chosen(monkeypatch: pytest.MonkeyPatch) -> None:
    offsets = count()
    monkeypatch.setattr(network._random, "randrange", lambda first, _: first + next(offsets))
    port = Port()
    port.close()
    assert port.number > 10080


@pytest.mark.parametrize("separator", ["=", " "])
def test_server_uses_the_port_in_its_flags(separator: str) -> None:
    port = Port()
    port.close()
    url = f"http://127.0.0.1:{port.number}"
    with Server(*f"--listen-client-urls{separator}{url}".split()) as etcd:
        assert etcd.url == url
        assert etcd.client.member_list()[0].client_urls == (url,)


def test_invalid_flag_is_rejected() -> None:
    with pytest.raises(ConfigError, match="max-txn-ops"), Server("--max-txn-ops=many"):
        pass


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("end", [Server.stop, Server.kill])
def test_restarted_server_has_its_keys_and_port(end: Callable[[Server], None]) -> None:
    with Server() as etcd:
        etcd.client.put("k", "v")
        end(etcd)
        with pytest.raises(Unavailable, match="refused"):
            etcd.client.get("k")
        etcd.start()
        assert etcd.client.get("k").value == b"v"


@pytest.mark.slow
@pytest.mark.every_build
def test_paused_server_responds_after_it_resumes() -> None:
    with Server() as etcd:
        etcd.pause()
        answers: list[KeyValue | None] = []
        thread = threading.Thread(target=lambda: answers.append(etcd.client.get("k")))
        thread.start()
        thread.join(1)
        assert thread.is_alive()
        etcd.resume()
        thread.join(20)
        assert answers == [None]


@pytest.mark.slow
@pytest.mark.every_build
def test_paused_server_can_be_killed() -> None:
    with Server() as etcd:
        etcd.client.put("k", "v")
        etcd.pause()
        etcd.kill()
        etcd.start()
        assert etcd.client.get("k").value == b"v"


@pytest.mark.slow
@pytest.mark.every_build
def test_misplaced_call_says_what_to_call_first() -> None:
    etcd = Server()
    with pytest.raises(RuntimeError, match=r"default is not running; call start\(\) first"):
        etcd.reset()
    with pytest.raises(RuntimeError, match="is not running"):
        etcd.kill()
    with etcd:
        with pytest.raises(RuntimeError, match="is already running"):
            etcd.start()
        etcd.pause()
        with pytest.raises(RuntimeError, match=r"is paused; call resume\(\) first"):
            etcd.advance(1)


def test_snapshot_of_test_server_is_readable(etcd: Server, tmp_path: Path) -> None:
    etcd.client.put("k", "v")
    path = tmp_path / "snapshot"
    with urllib.request.urlopen(f"{etcd.url}/v2/admin/snapshot") as answer:
        path.write_bytes(answer.read())
    _, _, v3 = read(path)
    assert v3.store.revision == 2


@pytest.mark.slow
@pytest.mark.every_build
def test_reset_server_equals_a_new_one(etcd_factory: Callable[[], Server]) -> None:
    def observe() -> list[Any]:
        """Return what a client sees of the first writes."""
        revision = etcd.client.put("k", "v")
        index = put_v2(etcd, "k", "v")
        return [revision, index, call(etcd.url, "lease/leases").get("leases")]

    etcd = etcd_factory()
    first = observe()
    put_for(etcd, "k", ttl=100)
    user = urllib.request.Request(
        f"{etcd.url}/v2/auth/users/root", b'{"user": "root", "password": "pw"}', method="PUT"
    )
    urllib.request.urlopen(user).close()
    etcd.reset()
    assert (etcd.client.get("k"), get_v2(etcd, "k")) == (None, None)
    with pytest.raises(HTTPError, match="404") as raised:
        urllib.request.urlopen(f"{etcd.url}/v2/auth/users/root")
    raised.value.close()
    assert observe() == first
    # The reset is a part of the log.
    etcd.reset()
    etcd.kill()
    etcd.start()
    assert etcd.client.get("k") is None


def test_reset_closes_watches(etcd: Server) -> None:
    watch = urllib.request.Request(f"{etcd.url}/v3/watch", b'{"create_request": {"key": "aw=="}}')
    with ExitStack() as stack:
        streams, polls = (
            [stack.enter_context(urllib.request.urlopen(request)) for _ in range(2)]
            for request in (watch, f"{etcd.url}/v2/keys/dir?wait=true")
        )
        assert all(b'"created":true' in events.readline() for events in streams)
        assert etcd.watched() == ["/dir", "/dir", "k", "k"]
        etcd.reset()
        assert etcd.watched() == []
        assert [poll.read() for poll in polls] == [b"", b""]
        assert all(b'"canceled":true' in events.readline() for events in streams)


def test_watch_of_a_namespace_is_found_by_its_prefix(etcd: Server) -> None:
    with etcd.client.namespace("queues/q/").watch_prefix(""):
        assert "queues/q/" in etcd.watched()
        assert "queues/" not in etcd.watched()
        assert etcd.watched() == ["queues/q/\0"]
        assert "queues/q/\0" in etcd.watched()


@pytest.mark.slow
@pytest.mark.every_build
def test_lock_holders_watch_on_its_own_key_is_neither_listed_nor_reported_as_a_leak(
    etcd: Server,
) -> None:
    with etcd.client.lock("l", ttl_seconds=60) as lock:
        wait_for(lambda: etcd._backend._resetting.watched, SECONDS, "the holder's watch")
        assert etcd.watched() == etcd._backend.ever_watched() == []
        with etcd.client.watch(lock.key):
            assert etcd.watched() == [lock.key]


def test_only_the_first_reset_after_a_crash_restarts_the_server() -> None:
    server = Server()
    server.start()
    backend: Any = server._backend
    for _ in range(2):
        crashed = backend._member
        backend._fail(ZeroDivisionError())
        server.reset()
        restarted = backend._member
        server.reset()
        assert crashed is not restarted is backend._member
    # The shared server is closed after the last test, which pytest then blames.
    with pytest.raises(ZeroDivisionError, match=r"failed during .*::test_only_the_first_reset"):
        server.close()


@pytest.mark.slow
@pytest.mark.every_build
def test_advancing_time_expires_leases_and_ttls(
    etcd: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    stop_clock(monkeypatch)
    put_for(etcd, "short", ttl=30)
    put_for(etcd, "long", ttl=3600)
    put_v2(etcd, "short", "v", ttl=30)
    etcd.advance(29)
    assert etcd.client.get("short")
    assert get_v2(etcd, "short") == "v"
    etcd.advance(1)
    assert (etcd.client.get("short"), get_v2(etcd, "short")) == (None, None)
    assert etcd.client.get("long")
    etcd.advance(3570)
    assert etcd.client.get("long") is None


@pytest.mark.slow
def test_seed_decides_which_responses_are_lost(etcd: Server) -> None:
    def lost(seed: int) -> list[int]:
        """Return which of many requests got no answer. Each one has its own connection."""
        etcd.inject_faults(seed)
        found = []
        for number in range(60):
            try:
                call(etcd.url, "kv/put", key="aw==")
            except OSError:
                found.append(number)
        etcd.end_faults()
        return found

    first = lost(seed=1)
    assert first
    assert lost(seed=1) == first
    assert lost(seed=2) != first
    # All requests were executed.
    kv = etcd.client.get("k")
    assert kv is not None
    assert kv.version == 180


@pytest.mark.slow
@pytest.mark.every_build
def test_tls_server_requires_trusting_its_ca() -> None:
    with Server(tls=True) as etcd:
        assert etcd.url.startswith("https://")
        etcd.client.put("k", "v")
        version = f"{etcd.url}/version"
        trusting = ssl.create_default_context(cafile=etcd.ca_file)
        urllib.request.urlopen(version, context=trusting).close()
        with pytest.raises(URLError, match="CERTIFICATE_VERIFY_FAILED"):
            urllib.request.urlopen(version)


@pytest.mark.slow
@pytest.mark.every_build
def test_server_requires_a_login_until_it_is_reset(etcd: Server) -> None:
    etcd.enable_auth("secret")
    etcd.client.put("k", "v")
    with pytest.raises(HTTPError, match="400") as raised:
        call(etcd.url, "kv/range", key="aw==")
    raised.value.close()
    etcd.reset()
    call(etcd.url, "kv/range", key="aw==")
    assert etcd.client.get("k") is None


def test_reset_clears_alarms(etcd: Server) -> None:
    call(etcd.url, "maintenance/alarm", action="ACTIVATE", memberID="1", alarm="NOSPACE")
    assert call(etcd.url, "maintenance/alarm", action="GET")["alarms"]
    etcd.reset()
    assert "alarms" not in call(etcd.url, "maintenance/alarm", action="GET")


def test_missing_tls_package_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "trustme", None)
    with pytest.raises(RuntimeError, match="pip install trustme"):
        Authority(tmp_path)


@pytest.mark.slow
@pytest.mark.every_build
def test_server_works_without_ipv4(monkeypatch: pytest.MonkeyPatch) -> None:
    class OnlyIPv6(socket.socket):
        def bind(self, address: Any) -> None:
            if self.family == socket.AF_INET:
                raise OSError(errno.EADDRNOTAVAIL, "Cannot assign requested address")
            super().bind(address)

    monkeypatch.setattr(socket, "socket", OnlyIPv6)
    with Server(tls=True) as etcd:
        assert etcd.host == "::1"
        etcd.client.put("k", "v")
        etcd.inject_faults(1)
        assert etcd.host == "::1"
