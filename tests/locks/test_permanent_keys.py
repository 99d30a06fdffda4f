"""A program that waits behind a key that cannot expire says so."""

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
