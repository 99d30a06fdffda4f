"""Lost answers, broken streams and old tokens."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from typing import Any

import pytest
import pytest_asyncio

from pyetcd.client import AsyncClient, Compare, Get, LeaseLost, Put, Refused, Unavailable, v2
from pyetcd.client.errors import NotEtcd
from pyetcd.testing import Server
from tests.pyetcd.client.v2.fake_member import FakeMember
from tests.pyetcd.client.v3.relay import Relay
from tests.support.polling import until

pytestmark = pytest.mark.asyncio

HEADER = {"revision": "7"}
WAIT_SECONDS = 20


@pytest_asyncio.fixture
async def relay(etcd: Server) -> AsyncIterator[Relay]:
    async with asyncio.timeout(WAIT_SECONDS), Relay(etcd.url) as relay:
        yield relay


@pytest.mark.slow
async def test_read_is_retried_after_a_lost_response(any_relay: Relay) -> None:
    async with any_relay.client() as client:
        await client.put("a", "1")
        for read in (client.get("a"), client.txn([Compare("a", "version", "==", 1)], [Get("a")])):
            any_relay.lose_answer()
            assert await read


@pytest.mark.slow
async def test_write_is_executed_once_although_its_response_is_lost(any_relay: Relay) -> None:
    async with any_relay.client() as client:
        await client.get("a")
        for version, write in enumerate(
            (client.put("a", "1"), client.txn([], [Put("a", "2")])), start=1
        ):
            any_relay.lose_answer()
            with pytest.raises(
                Unavailable, match=f"({any_relay.url} closed|reset|502).* may have been applied"
            ):
                await write
            found = await client.get("a")
            assert found is not None
            assert found.version == version


@pytest.mark.slow
async def test_lease_works_although_its_grant_and_revoke_responses_are_lost(
    any_relay: Relay,
) -> None:
    async with any_relay.client() as client:
        await client.get("a")
        any_relay.lose_answer()
        async with client.lease() as lease:
            assert lease.is_held
            await client.put("a", "1", lease=lease)
            # The answer to the revocation
            any_relay.lose_answer()
        assert await client.get("a") is None


@pytest.mark.parametrize("length", [1, 300])
@pytest.mark.slow
async def test_watch_continues_after_last_complete_message(any_relay: Relay, length: int) -> None:
    async with any_relay.client() as client, client.watch("a") as events:
        acknowledged = set()
        for number in range(10):
            if number == 5:
                any_relay.lose_answer(after_bytes=length)
            with suppress(Unavailable):
                await client.put("a", str(number))
                acknowledged.add(number)
        # An event can break the connection before a put has passed a proxy, so only the server
        # knows whether it was applied.
        history = [await client.get("a")]
        while history[0].version > 1:
            history.insert(0, await client.get("a", revision=history[0].mod_revision - 1))
        assert [(await anext(events)).kv for _ in history] == history
        values = [int(kv.value) for kv in history]
        assert len(set(values)) == len(values) >= 9
        assert acknowledged <= set(values)


@pytest.mark.slow
@pytest.mark.every_build
async def test_watch_waits_while_no_member_responds(
    etcd: Server, relay: Relay, caplog: pytest.LogCaptureFixture
) -> None:
    async with relay.client() as client, client.watch("a") as events:
        etcd.kill()
        waiting = asyncio.create_task(anext(events))
        await until(lambda: warnings_of(caplog))
        etcd.start()
        etcd.client.put("a", "1")
        assert (await waiting).kv.value == b"1"
        (warning,) = warnings_of(caplog)
        assert "waiting for a member to respond" in warning
        assert relay.url in warning


def warnings_of(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.message for record in caplog.records if record.name.startswith("pyetcd.client")]


@pytest.mark.slow
async def test_rejected_watch_and_registration_report_the_reason(etcd: Server) -> None:
    etcd.client.user_add("ann", "hush")
    etcd.enable_auth("secret")
    async with AsyncClient(etcd.url, username="ann", password="hush") as client:
        with pytest.raises(Refused, match="permission denied"):
            async with client.watch("a"):
                raise AssertionError("the watch has started")
        with pytest.raises(Refused, match="permission denied"):
            async with client.register("a", "1"):
                raise AssertionError("registered")


async def test_registration_does_not_poll_its_key_continuously(etcd: Server) -> None:
    requests: list[str] = []
    async with AsyncClient(etcd.url) as client:
        client._endpoints._trace = requests.append
        async with client.register("a", "1", ttl_seconds=1000):
            await client.get("a")
    assert not any("kv/txn" in request for request in requests)


async def test_registration_with_a_value_of_the_wrong_type_is_refused(relay: Relay) -> None:
    async with relay.client() as client:
        with pytest.raises(TypeError):
            async with client.register("a", 1):  # type: ignore[arg-type]
                raise AssertionError("registered")


@pytest.mark.slow
async def test_wrong_password_is_reported(etcd: Server) -> None:
    etcd.enable_auth("secret")
    async with AsyncClient(etcd.url, username="root", password="hush") as client:
        with pytest.raises(Refused, match="authentication failed, invalid user ID or password"):
            await client.get("a")


async def test_password_is_ignored_if_authentication_is_disabled(etcd: Server) -> None:
    async with (
        AsyncClient(etcd.url, username="ann", password="hush") as client,
        client.watch("a") as events,
    ):
        await client.put("a", "1")
        assert (await anext(events)).kv.value == b"1"


async def test_lease_that_expires_while_the_event_loop_is_blocked_is_lost(etcd: Server) -> None:
    async with AsyncClient(etcd.url) as client:
        with pytest.raises(LeaseLost):
            async with client.lease():
                etcd.advance(10)


@pytest.mark.slow
async def test_lease_is_lost_if_no_renewal_succeeds_in_time(etcd: Server) -> None:
    async def use_lease(client: AsyncClient) -> None:
        async with client.lease(ttl_seconds=1):
            etcd.pause()
            await asyncio.Event().wait()

    async with AsyncClient(etcd.url) as client:
        with pytest.raises(LeaseLost):
            await use_lease(client)


async def test_lost_token_is_replaced_once_for_all_requests() -> None:
    async with (
        FakeMember() as member,
        AsyncClient(member.url, username="ann", password="hush") as client,
    ):
        invalid = {"code": 16, "message": "etcdserver: invalid auth token"}
        member.always("POST", "/v3/auth/authenticate", {"token": "T"})
        for _ in range(2):
            member.tell(invalid, status=401)
        for _ in range(2):
            member.tell({"header": HEADER})
        await asyncio.gather(client.put("a", "1"), client.put("b", "2"))
        logins = [asked for asked in member.asked if asked.target == "/v3/auth/authenticate"]
        assert [json.loads(login.body) for login in logins] == [{"name": "ann", "password": "hush"}]
        assert [request.headers.get("Authorization") for request in member.asked[-2:]] == ["T", "T"]


async def test_http_error_reason_is_reported(etcd_factory: Callable[..., Server]) -> None:
    etcd = etcd_factory("--host-whitelist=etcd.example.com")
    async with AsyncClient(etcd.url) as client, v2.Client(etcd.url) as client_v2:
        # The list of host names applies to HTTP/1.1, which pyetcd's own methods use, not to gRPC.
        for call in (client.history("a"), client_v2.get("a")):
            with pytest.raises(Refused, match="whitelist") as caught:
                await call
            assert caught.value.status == 421


@pytest.mark.slow
@pytest.mark.every_build
async def test_oversized_request_is_reported(etcd: Server) -> None:
    async with AsyncClient(etcd.url) as client:
        with pytest.raises(Refused, match="Too Large"):
            await client.put("a", bytes(20_000_000))


@pytest.mark.parametrize(
    "answer",
    [
        b"<html>",
        {"kvs": []},
        {"header": HEADER, "kvs": {}},
        {"header": HEADER, "kvs": [{"key": "A"}]},
        {"header": HEADER, "kvs": [{"mod_revision": []}]},
    ],
)
@pytest.mark.parametrize("read", [AsyncClient.get, AsyncClient.get_prefix])
async def test_response_from_a_non_etcd_server_is_reported(answer: Any, read: Any) -> None:
    async with FakeMember() as member, AsyncClient(member.url) as client:
        member.tell(answer)
        with pytest.raises(NotEtcd, match="probably not valid etcd cluster endpoint"):
            await read(client, "a")
