"""An idle or reconnecting client neither scans etcd's keys nor fills its log."""

import asyncio
import re
from urllib.request import urlopen

import pytest

from pyetcd.client import AsyncClient
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.testing import Server
from tests.pyetcd.client.v3.servers import command_of


def watch_responses(etcd: Server) -> int:
    with urlopen(f"{etcd.url}/metrics") as response:
        pattern = r'grpc_server_msg_sent_total{grpc_method="Watch".*} (\d+)'
        return int(re.findall(pattern, response.read().decode())[0])


@pytest.mark.slow
@pytest.mark.asyncio
async def test_watch_reads_no_range_and_causes_no_warning(monkeypatch: pytest.MonkeyPatch) -> None:
    requests, call = [], GatewayClient.call

    async def recording(gateway, request, *arguments, **options):
        requests.append(request)
        return await call(gateway, request, *arguments, **options)

    monkeypatch.setattr(GatewayClient, "call", recording)
    # On a busy machine, the response may take longer.
    monkeypatch.setattr("pyetcd.client.v3.watch_stream._PROGRESS_SECONDS", 60)
    with Server("--bcrypt-cost=4", "--log-level=warn", command=command_of("etcd")) as etcd:
        etcd.enable_auth("root's")
        root, link = etcd.client, etcd.link()
        root.user_add("app", "secret")
        root.user_grant_role("app", "root")
        async with (
            AsyncClient(link.url, username="app", password="secret") as client,
            client.watch_prefix("k", wait_seconds=30) as events,
        ):
            for key in ("k1", "k2"):
                link.crash()
                link.heal()
                root.put(key, "")
                assert (await anext(events)).kv.key == key
            root.user_passwd("app", "secret")  # This invalidates the token.
            responses = watch_responses(etcd)
            while watch_responses(etcd) == responses:  # noqa: ASYNC110
                await asyncio.sleep(0.5)
            root.put("k3", "")
            assert (await anext(events)).kv.key == "k3"
            # Other warnings depend on the speed of the machine.
            assert re.findall(".*(?:invalid auth token|watch request).*", etcd.log) == []
    assert [request for request in requests if getattr(request, "range_end", b"")] == []
