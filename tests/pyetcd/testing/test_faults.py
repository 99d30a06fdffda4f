"""The faults between clients and a server."""

import asyncio
import socket
import time
import warnings
from contextlib import closing
from http.client import HTTPConnection

import pytest

from pyetcd.client import AsyncClient, Client, Delete, Put, Refused, Txn, Unavailable
from pyetcd.client.endpoints import Ranked
from pyetcd.testing import Server
from pyetcd.testing.faults import Faults
from pyetcd.testing.leaks import LeakCheck
from scripts.harness.processes import wait_for
from tests.pyetcd.client.grpc.channels import shorten_wait_for_sign_of_life


def test_closing_the_fault_injector_closes_connections_to_an_unresponsive_server() -> None:
    with socket.create_server(("127.0.0.1", 0), backlog=0) as server:
        address = server.getsockname()
        # The kernel ignores further connections while this one waits to be accepted.
        with socket.create_connection(address):
            faults = Faults(f"http://127.0.0.1:{address[1]}", seed=1)
            port = int(faults.url.rpartition(":")[2])
            with socket.create_connection(("127.0.0.1", port), timeout=10) as client:
                loop = faults._thread._loop
                wait_for(lambda: asyncio.all_tasks(loop), 10, "the connection")
                faults.close()
                assert client.recv(1) == b""


@pytest.mark.asyncio
async def test_late_write_delays_no_other_call(etcd: Server) -> None:
    async with AsyncClient(etcd.url) as client, client.watch("k", wait_seconds=10) as events:
        etcd.disturb_next_write("late", delay_seconds=60)
        late = asyncio.create_task(client.put("k", "1"))
        assert (await anext(events)).kv.value == b"1"
        await client.put("k", "2")
        assert not late.done()
        late.cancel()


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["pause", "cut"])
def test_write_right_after_a_hang_fails_over(etcd: Server, fault: str, monkeypatch) -> None:
    with Server() as hung:
        link = hung.link()
        with Client(Ranked([link.url, etcd.url])) as client:
            client.put("k", "1")
            shorten_wait_for_sign_of_life(monkeypatch, link.url)
            (hung.pause if fault == "pause" else link.cut)()
            client.put("k", "2")
        assert etcd.client.get_value("k") == b"2"


def test_closed_watch_is_no_leak_although_its_connection_stays_open(etcd: Server) -> None:
    leaks = LeakCheck(etcd)
    with Client(etcd.url) as client, client.watch("older"):
        leaks.begin_test()
        with client.watch("leaked"):
            with client.watch("closed"):
                pass
            wait_for(lambda: "closed" not in etcd.watched(), 10, "the end of the watch")
            assert set(etcd._backend.ever_watched()) == {"leaked", "older"}
            assert leaks.end_test("test", has_program=True) == []
        assert leaks.end_session() == []


@pytest.mark.slow
@pytest.mark.every_build
def test_next_write_is_lost_refused_or_late(etcd: Server) -> None:
    client = etcd.client
    etcd.disturb_next_write("lost")
    with pytest.raises(Unavailable, match="request timed out") as lost:
        client.put("a", "1")
    assert lost.value.maybe_done
    assert client.get_value("a") == b"1"
    etcd.disturb_next_write("refused")
    with pytest.raises(Refused, match="too many requests"):
        client.delete("a")
    assert client.delete("a")
    etcd.disturb_next_write("late", delay_seconds=60)
    with closing(HTTPConnection(etcd.host, etcd.port)) as hasty:
        hasty.request("POST", "/v3/kv/put", b'{"key": "YQ=="}')
        wait_for(lambda: client.get("a"), 20, "the write")
        hasty.sock.settimeout(0.05)
        with pytest.raises(TimeoutError):
            hasty.getresponse()
    started = time.monotonic()
    etcd.disturb_next_write("late", delay_seconds=0.05)
    client.put("a", "3")
    assert time.monotonic() - started >= 0.05


def test_only_the_next_write_of_a_key_is_disturbed(etcd: Server) -> None:
    etcd.disturb_next_write("refused", key="b")
    etcd.client.put("a", "")
    etcd.client.txn([], [Put("a", "")])
    assert etcd.client.get("b") is None
    with pytest.raises(Refused):
        etcd.client.txn([], [Put("a", ""), Delete("b")])
    for write in (Put("b", ""), Txn([], [Put("b", "")])):
        etcd.disturb_next_write("refused", key="b")
        with pytest.raises(Refused):
            etcd.client.txn([], [write])
    etcd.client.put("b", "")
    etcd.disturb_next_write("refused")
    etcd.end_faults()
    etcd.client.put("b", "")


def test_unknown_fault_is_refused(etcd: Server) -> None:
    with pytest.raises(ValueError, match="use lost, refused, late"):
        etcd.disturb_next_write("slow")  # type: ignore[arg-type]


def test_next_write_of_a_prefix_is_disturbed(etcd: Server) -> None:
    etcd.disturb_next_write("refused", key="jobs/", prefix=True)
    etcd.client.put("job", "")
    with pytest.raises(Refused):
        etcd.client.put("jobs/1", "")


def test_fault_that_never_fired_is_reported_when_replaced_or_closed() -> None:
    with warnings.catch_warnings(record=True, action="always") as caught, Server() as etcd:
        etcd.disturb_next_write("lost", key="jobs/")
        etcd.client.put("jobs/1", "")
        etcd.disturb_next_write("late")
    first, second = (
        str(warning.message) for warning in caught if warning.category is RuntimeWarning
    )
    assert "exactly the key 'jobs/'; pass prefix=True" in first
    assert "no later write through the v3 API" in second
