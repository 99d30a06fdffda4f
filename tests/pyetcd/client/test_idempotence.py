"""After a lost response, the client repeats exactly those requests that change nothing."""

from collections.abc import Iterator

import pytest

from pyetcd.client import Put, Txn, Unavailable
from pyetcd.client.endpoints import Endpoints
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.kv import execute
from pyetcd.protocol.messages import Message, rpc
from pyetcd.v3.methods import METHODS
from tests.pyetcd.v3.shapes import every, placements

HARMLESS_WRITES = ("Auth.Authenticate", "Lease.LeaseKeepAlive")


class Unreachable(Endpoints):
    async def send(self, request):
        raise Unavailable((), maybe_done=not request.idempotent)


def requests() -> Iterator[tuple[Message, bool]]:
    """Yield each request with whether it is harmless, according to the server's table."""
    for row in METHODS.values():
        kind = row.method.request
        choices = {"action": range(4)} if hasattr(kind(), "action") else {}
        for request in every(kind, **choices):
            yield request, row.only_reads(request) or row.name in HARMLESS_WRITES
    read = rpc.RangeRequest(b"k")
    for part in (read, rpc.PutRequest(b"k"), rpc.DeleteRangeRequest(b"k")):
        for txn in placements(part, read):
            yield txn, part is read


@pytest.mark.asyncio
@pytest.mark.parametrize("options", [{}, {"idempotent": False}, {"idempotent": True}])
async def test_request_may_be_repeated_only_if_it_is_harmless_or_the_caller_says_so(options):
    gateway = GatewayClient(Unreachable("localhost"))
    others = {"timeout_seconds": 9, "is_background": True} if options else {}
    for request, is_harmless in requests():
        with pytest.raises(Unavailable) as raised:
            await gateway.call(request, Message, target="/", **options, **others)
        assert raised.value.maybe_done != (is_harmless or any(options.values())), request
    with pytest.raises(Unavailable) as raised:
        await execute(gateway, Txn([], [Put("k", "")]), **options)
    assert raised.value.maybe_done != any(options.values())
