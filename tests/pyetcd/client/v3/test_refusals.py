"""Common rejections have exceptions of their own, with both pyetcd and etcd."""

import pickle
import time

import pytest

from pyetcd.client import (
    Client,
    LeaseNotFound,
    PermissionDenied,
    QuotaExceeded,
    Refused,
    RevisionCompacted,
)
from pyetcd.testing import Server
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
