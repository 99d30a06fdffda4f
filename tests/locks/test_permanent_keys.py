"""A program that waits behind a key that cannot be a candidate says so."""

import pytest

from pyetcd.client import etcd3
from tests.locks.sites import NAME, SITES

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("kind", ["v3", "v3 job", "v3 through the gateway", "v2"])
def test_waiter_warns_once_of_a_permanent_key_and_never_of_a_holder(kind, caplog):
    with SITES[kind]() as site:
        program = site.program(ttl_seconds=4)
        key = f"/_locks/{NAME}/last-run" if kind == "v2" else f"{NAME}/last-run"
        put = program.client.set if kind == "v2" else program.client.put
        program.loop.create_task(put(key, "yesterday"))
        site.run(0.1)
        attempt = program.attempt()
        site.run(5)
        program.loop.create_task(program.client.delete(key))
        assert site.within(1, lambda: attempt.holds)
        site.program().attempt()
        site.run(5)
        (warning,) = [text for text in caplog.messages if "has no" in text]
        assert key in warning


@pytest.mark.parametrize("kind", ["v3", "v3 job"])
@pytest.mark.parametrize(
    ("rest", "is_foreign"),
    [
        ("instances/1", True),
        ("10.0.0.5:8080", True),
        ("digest/{:x}", True),
        ("{:x}", False),
        ("{:d}", False),
        ("read-{:x}-1", False),
    ],
)
def test_waiter_warns_once_of_a_leased_key_that_is_no_candidate(kind, rest, is_foreign, caplog):
    with SITES[kind]() as site:
        program = site.program(ttl_seconds=4)
        lease = program.loop.create_task(program.client.lease_grant(100))
        site.run(0.1)
        key = f"{NAME}/{rest.format(lease.result())}"
        program.loop.create_task(program.client.put(key, "", lease=lease.result()))
        site.run(0.1)
        program.attempt()
        site.run(5)
        assert caplog.text.count(f"{key!r} is not a candidate") == is_foreign


def test_timeout_names_a_registration_under_the_lock(etcd):
    with (
        etcd.client.register("billing/instances/1", "10.0.0.5:8080"),
        pytest.raises(TimeoutError, match="'billing/instances/1' is not a candidate"),
        etcd.client.lock("billing", wait_seconds=0),
    ):
        pass


def test_timeouts_name_the_permanent_key(etcd, caplog):
    etcd.client.put("/locks/job", "")
    with (
        pytest.raises(TimeoutError, match="'/locks/job' has no lease"),
        etcd.client.lock("/locks", wait_seconds=0),
    ):
        pass
    with etcd3.client(etcd.host, etcd.port) as client:
        assert not client.lock("job").acquire(0.1)
    assert caplog.text.count("'/locks/job' has no lease") == 1
