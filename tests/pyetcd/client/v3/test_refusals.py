"""Common rejections have exceptions of their own, with both pyetcd and etcd."""

import pickle
import time
from collections.abc import Iterator

import pytest

from pyetcd.client import (
    Client,
    LeaseLost,
    LeaseNotFound,
    PermissionDenied,
    QuotaExceeded,
    Refused,
    RevisionCompacted,
)
from pyetcd.testing import Server
from scripts.harness.processes import wait_for
from tests.pyetcd.client.v3.servers import SERVERS, command_of

pytestmark = pytest.mark.slow


def fill(etcd: Server) -> None:
    """Write for up to 20 seconds, because etcd counts a value only after it has saved its batch."""
    for number in range(200):
        etcd.client.put(f"k{number}", bytes(600_000))
        time.sleep(0.1)


@pytest.mark.parametrize("server", SERVERS)
def test_common_rejections_are_subclasses_of_refused(server: str) -> None:
    with Server("--quota-backend-bytes=1000000", command=command_of(server)) as etcd:
        client = etcd.client
        with pytest.raises(LeaseNotFound) as missing:
            client.put("k", "v", lease=123)
        assert type(pickle.loads(pickle.dumps(missing.value))) is LeaseNotFound
        client.compact([client.put("k", "v") for _ in range(2)][-1])
        with pytest.raises(RevisionCompacted):
            client.get("k", revision=1)
        with pytest.raises(Refused, match="request is too large") as oversized:
            client.put("k", bytes(3 << 20))
        assert (type(oversized.value), oversized.value.status) == (Refused, 400)
        client.user_add("ann", "secret")
        etcd.enable_auth("secret")
        with Client(etcd.url, username="ann", password="secret") as ann:
            with pytest.raises(PermissionDenied):
                ann.get("k")
            with pytest.raises(PermissionDenied), ann.watch("k"):
                pass
        with pytest.raises(QuotaExceeded):
            fill(etcd)


@pytest.fixture
def shop(etcd: Server) -> Iterator[Client]:
    """A client that may only use the prefix shop/."""
    etcd.enable_auth("secret")
    etcd.client.user_add("shop", "password")
    etcd.client.role_add("shop")
    etcd.client.role_grant_permission("shop", "readwrite", "shop/", prefix=True)
    etcd.client.user_grant_role("shop", "shop")
    with Client(etcd.url, username="shop", password="password", timeout_seconds=30) as client:
        yield client


@pytest.mark.parametrize("kind", ["lock", "lease"])
def test_loss_after_denied_renewals_gives_that_reason(
    etcd: Server, shop: Client, caplog: pytest.LogCaptureFixture, kind: str
) -> None:
    def lose() -> None:
        with shop.lock("shop/job", ttl_seconds=6) if kind == "lock" else shop.lease(6) as held:
            etcd.client.put("other", "", lease=getattr(held, "lease", held).id)
            assert shop.wait_lost(held, wait_seconds=60)

    with pytest.raises(LeaseLost, match="denied: etcdserver: permission denied") as caught:
        lose()
    assert str(pickle.loads(pickle.dumps(caught.value))) == str(caught.value)
    assert caplog.text.count("was denied, so it will expire") == 1


def test_registration_whose_renewals_are_denied_reports_no_outage(
    etcd: Server, shop: Client, caplog: pytest.LogCaptureFixture
) -> None:
    with shop.register("shop/hosts/1", "", ttl_seconds=6):
        (lease,) = etcd.client.lease_list()
        etcd.client.put("other", "", lease=lease)
        wait_for(lambda: "registering it again" in caplog.text, 60, "the loss")
    assert "its renewals were denied" in caplog.text
    assert "no member" not in caplog.text


def test_denial_is_forgotten_once_a_renewal_has_succeeded(
    etcd: Server, shop: Client, caplog: pytest.LogCaptureFixture
) -> None:
    def lose() -> None:
        with shop.lease(12) as lease:
            etcd.client.put("other", "", lease=lease.id)
            wait_for(lambda: "was denied" in caplog.text, 60, "the denial")
            expires_at = lease._renewal.expires_at
            etcd.client.delete("other")
            wait_for(lambda: lease._renewal.expires_at > expires_at, 60, "a renewal")
            etcd.client.lease_revoke(lease.id)

    with pytest.raises(LeaseLost, match="or its key was deleted"):
        lose()
