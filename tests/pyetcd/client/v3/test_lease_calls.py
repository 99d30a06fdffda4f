"""Leases without a context manager."""

import pytest

from pyetcd.client import AsyncClient, Client, LeaseLost, LeaseStatus, Unavailable
from pyetcd.testing import Server
from tests.pyetcd.client.v2.fake_member import FakeMember
from tests.pyetcd.client.v3.relay import Relay


@pytest.mark.slow
def test_lease_lifecycle_from_grant_to_revocation(any_client: Client) -> None:
    lease = any_client.lease_grant(100)
    for key in ("b", "\udcff", "a"):
        any_client.put(key, "", lease=lease)
    status = any_client.lease_time_to_live(lease, with_keys=True)
    assert status is not None
    assert status == LeaseStatus(lease, 100, status.remaining_seconds, ("a", "b", "\udcff"))
    assert 50 < status.remaining_seconds <= 100
    assert lease in any_client.lease_list()
    assert any_client.lease_renew(lease) == 100

    assert any_client.lease_revoke(lease)
    assert any_client.count_prefix("") == 0
    assert lease not in any_client.lease_list()
    assert any_client.lease_time_to_live(lease) is None
    assert not any_client.lease_revoke(lease)
    with pytest.raises(LeaseLost):
        any_client.lease_renew(lease)


def test_lease_expires_unless_it_is_renewed(etcd: Server) -> None:
    renewed, neglected = etcd.client.lease_grant(100), etcd.client.lease_grant(100)
    etcd.advance(60)
    etcd.client.lease_renew(renewed)
    etcd.advance(60)
    assert etcd.client.lease_list() == (renewed,)
    assert etcd.client.lease_time_to_live(neglected) is None


@pytest.mark.asyncio
async def test_lease_exists_during_its_last_second() -> None:
    async with FakeMember() as member, AsyncClient(member.url) as client:
        # The gateway omits a TTL of 0.
        member.tell(b'{"ID": "7", "grantedTTL": "100"}')
        assert await client.lease_time_to_live(7) == LeaseStatus(7, 100, 0)


@pytest.mark.asyncio
async def test_lost_responses_neither_duplicate_a_lease_nor_misreport_it(etcd: Server) -> None:
    async with Relay(etcd.url) as relay, relay.client() as client:
        await client.get("k")
        relay.lose_answer(after_bytes=30)
        lease = await client.lease_grant(100)
        assert await client.lease_list() == (lease,)
        relay.lose_answer(after_bytes=30)
        with pytest.raises(Unavailable, match="may have been applied"):
            await client.lease_revoke(lease)
