"""An error page of a proxy is reported with its HTTP status, and with the endpoint's path."""

import pytest

from pyetcd.client import AsyncClient, ClientError, Refused, Unavailable, v2
from pyetcd.client.errors import NotEtcd, Symptom
from pyetcd.testing import Server
from tests.pyetcd.client.v2.fake_member import FakeMember

PAGE = b"<html>\r\n<head><title>Error</title></head>\r\n</html>"


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("status", "body", "kinds", "text"),
    [
        (413, PAGE, (Refused, NotEtcd), "^HTTP 413 .* Too Large: a proxy"),
        (400, PAGE, (Refused, NotEtcd), "^HTTP 400 Bad Request: a proxy"),
        (401, b"", (Refused, NotEtcd), "^HTTP 401 Unauthorized: a proxy"),
        (499, PAGE, (Refused, NotEtcd), "^HTTP 499: a proxy"),
        (403, b"RBAC: access denied\r\n", (Refused,), r"^RBAC: access denied \(HTTP 403\)$"),
        (404, PAGE, (NotEtcd,), r"cluster endpoint. \(HTTP 404 Not Found\)$"),
        (404, b"not found\n", (NotEtcd,), r"\(HTTP 404 Not Found\)$"),
        (502, PAGE, (Unavailable,), r"server error \[502\]"),
        (504, b"", (Unavailable,), r"server error \[504\]"),
        (503, PAGE, (Unavailable,), r"server error \[503\]"),
        (503, b"no healthy upstream", (Unavailable,), r"no healthy upstream \(HTTP 503\)"),
    ],
)
async def test_error_names_the_status(
    status: int, body: bytes, kinds: tuple[type, ...], text: str
) -> None:
    async with (
        FakeMember() as proxy,
        AsyncClient(proxy.url) as client,
        AsyncClient(proxy.url, username="ann", password="hush") as user,
        v2.Client(proxy.url) as client_v2,
    ):
        calls = (
            lambda: client.put("k", "v"),
            lambda: user.get("k"),
            lambda: client.watch("k").__aenter__(),
            lambda: client_v2.set("/k", "v"),
        )
        for call in calls:
            proxy.tell(body, status=status)
            with pytest.raises(ClientError, match=text) as caught:
                await call()
            assert all(isinstance(caught.value, kind) for kind in kinds)
            assert getattr(caught.value, "status", status) == status


@pytest.mark.asyncio
@pytest.mark.parametrize("path", ["/ui", "/v3"])
async def test_error_names_a_path_that_does_not_lead_to_etcd(etcd: Server, path: str) -> None:
    url = f"{etcd.url}{path}/"
    async with (
        AsyncClient(url) as client,
        AsyncClient(url, username="ann", password="hush") as user,
        v2.Client(url) as client_v2,
    ):
        calls = (
            lambda: client.get("k"),
            lambda: client.watch("k").__aenter__(),
            lambda: user.put("k", "v"),
            lambda: client_v2.get("/k"),
            lambda: client_v2.set("/k", "v"),
            client_v2.members.list,
        )
        for call in calls:
            with pytest.raises(ClientError, match=f"has the path {path}, .*; try {etcd.url}$"):
                await call()


@pytest.mark.asyncio
async def test_error_names_the_path_of_the_v2_keys(etcd: Server) -> None:
    text = "^unexpected status code 201\nthe endpoint has the path /v2/keys, "
    async with AsyncClient(f"{etcd.url}/v2/keys") as client:
        for call in (lambda: client.get("k"), lambda: client.watch("k").__aenter__()):
            with pytest.raises(Refused, match=text):
                await call()


@pytest.mark.asyncio
async def test_errors_of_etcd_behind_a_path_are_unchanged() -> None:
    async with FakeMember() as proxy, AsyncClient(f"{proxy.url}/etcd") as client:
        proxy.tell({"code": 5, "message": "etcdserver: requested lease not found"}, status=404)
        with pytest.raises(Refused, match=r"^etcdserver: requested lease not found$"):
            await client.put("k", "v", lease=7)


@pytest.mark.asyncio
async def test_refused_connection_is_recognized_behind_a_proxy() -> None:
    async with FakeMember() as proxy, v2.Client(proxy.url) as client:
        proxy.tell(b"connect: connection refused", status=502)
        with pytest.raises(Unavailable) as caught:
            await client.set("/k", "v")
    assert [attempt.symptom for attempt in caught.value.attempts] == [Symptom.REFUSED]
