"""An error page of a proxy is reported with its HTTP status."""

import pytest

from pyetcd.client import AsyncClient, ClientError, Refused, Unavailable, v2
from pyetcd.client.errors import NotEtcd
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
