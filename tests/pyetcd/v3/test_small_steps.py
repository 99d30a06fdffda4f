"""Real clients get every answer, although all work is done in tiny steps."""

from collections.abc import Iterator

import grpc
import pytest

from pyetcd.client import Client
from pyetcd.protocol.messages.lease import LeaseLeasesRequest
from pyetcd.protocol.messages.maintenance import HashKVRequest
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, RangeRequest, RequestOp, TxnRequest
from pyetcd.server import consistency_check
from pyetcd.testing import Server
from pyetcd.v3.store import keys, ranges
from raft.sim import Options
from raft.sim.small_steps import limits_of
from tests.pyetcd.v3.transport.grpc_calls import call

pytestmark = pytest.mark.sources_only("changes constants")


@pytest.fixture(params=[pytest.param(0, marks=pytest.mark.extended), 1, 2, 3])
def server(request: pytest.FixtureRequest) -> Iterator[Server]:
    """Return a server whose steps, pages and pieces have one to three items."""
    with limits_of(Options(request.param, small_steps=True)), Server() as server:
        yield server


@pytest.mark.slow
def test_clients_get_complete_responses(server: Server) -> None:
    every = RangeRequest(b"k", b"l")
    deletion = DeleteRangeRequest(b"k", b"l", prev_kv=True)
    operations = [RequestOp(request_range=every), RequestOp(request_delete_range=deletion)]
    with Client(server.url) as client:
        for number in range(10):
            client.put(f"k{number}", "v" * 2000)
        assert len(client.get_prefix("k").kvs) == 10
    with grpc.insecure_channel(f"127.0.0.1:{server.port}") as channel:
        assert len(call(channel, "KV.Range", every).kvs) == 10
        assert call(channel, "Maintenance.HashKV", HashKVRequest()).hash
        assert call(channel, "Lease.LeaseLeases", LeaseLeasesRequest()).leases == []
        read, deleted = call(channel, "KV.Txn", TxnRequest(success=operations)).responses
        assert len(read.response_range.kvs) == len(deleted.response_delete_range.prev_kvs) == 10


def test_only_marked_constants_and_their_imported_copies_shrink() -> None:
    digested = consistency_check._LONG_BYTES
    with limits_of(Options(1, small_steps=True)):
        assert keys.PAGE_KEYS == vars(ranges)["PAGE_KEYS"] <= 3
        assert digested == consistency_check._LONG_BYTES
