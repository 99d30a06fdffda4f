"""`advance` with `keep_alive` renews leases only as often as their TTLs require."""

import re
from urllib.request import urlopen

import pytest

from pyetcd.client import Client
from pyetcd.testing import Server
from tests.pyetcd.testing.calls import stop_clock


def renewals(etcd: Server) -> float:
    with urlopen(f"{etcd.url}/metrics") as response:
        page = response.read().decode()
    return float(re.findall(r"(?m)^etcd_debugging_lease_renewed_total (\S+)", page)[0])


@pytest.mark.slow
@pytest.mark.every_build
def test_long_lease_is_not_renewed_every_second(etcd: Server) -> None:
    with Client(etcd.link().url) as client:
        lease = client.lease_grant(100)
        client.lease_renew(lease)
        before = renewals(etcd)
        etcd.advance(1020, keep_alive=True)
        assert renewals(etcd) - before < 30
        # The lease has its whole TTL afterwards, and then expires as usual.
        etcd.advance(90)
        assert client.lease_list() == (lease,)
        etcd.advance(10)
        assert client.lease_list() == ()


@pytest.mark.parametrize("ttl_seconds", [2, 3, 4, 7])
def test_shortest_lease_survives(
    etcd: Server, ttl_seconds: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    stop_clock(monkeypatch)
    with Client(etcd.link().url) as client:
        leases = {client.lease_grant(1000), client.lease_grant(ttl_seconds)}
        for lease in leases:
            client.lease_renew(lease)
        etcd.advance(60.5, keep_alive=True)
        assert set(client.lease_list()) == leases
