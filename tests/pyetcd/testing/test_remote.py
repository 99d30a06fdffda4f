"""An external server is emptied after each test, so it is used only if it was empty before."""

from urllib.error import HTTPError

import pytest

from pyetcd.testing import Server, gateway
from pyetcd.testing.remote import Remote
from tests.pyetcd.testing.calls import get_v2, put_v2

DATA = {
    "lowest key": lambda etcd: etcd.client.put(b"\0", ""),
    "highest key": lambda etcd: etcd.client.put(b"\xff\xff", ""),
    "v2 key": lambda etcd: put_v2(etcd, "k", "v"),
    "v2 directory": lambda etcd: put_v2(etcd, "d/k", "v"),
    "user": lambda etcd: etcd.client.user_add("ann", None),
}


def contents(etcd: Server) -> list[object]:
    client = etcd.client
    lists = client.user_list, client.role_list, client.lease_list, client.alarm_list
    keys = client.get_prefix("").kvs, get_v2(etcd, "k"), get_v2(etcd, "d/k")
    return [keys, client.member_list(), *(read() for read in lists)]


@pytest.mark.slow
@pytest.mark.parametrize("kind", DATA)
def test_server_with_any_data_is_refused_and_left_alone(etcd, kind):
    DATA[kind](etcd)
    before, remote = contents(etcd), Remote(etcd.url)
    with pytest.raises(RuntimeError, match="which the tests would delete"):
        remote.start()
    remote.close()
    assert contents(etcd) == before


@pytest.mark.sampled
@pytest.mark.parametrize("path", ["/v3/kv/range", "/v2/keys/", "/v3/auth/user/list"])
@pytest.mark.parametrize("status", [401, 503])
def test_server_that_cannot_be_examined_is_not_taken_for_empty(etcd, monkeypatch, path, status):
    async def fail(transport, url, *arguments):
        response, location = await exchange(transport, url, *arguments)
        return response._replace(status=status) if url.endswith(path) else response, location

    exchange, remote = gateway.BlockingTransport.exchange, Remote(etcd.url)
    monkeypatch.setattr(gateway.BlockingTransport, "exchange", fail)
    with pytest.raises(RuntimeError, match="does not respond like etcd"):
        remote.start()
    etcd.client.put("k", "v")
    remote.close()
    assert etcd.client.get_value("k") == b"v"


def test_refusal_causes_no_resource_warning(etcd):
    with pytest.raises(HTTPError, match="404") as raised:
        gateway.call(etcd.url, "no/such/method")
    assert raised.value.closed


@pytest.mark.slow
def test_closing_removes_what_the_tests_added_and_keeps_the_initial_members(etcd_factory):
    etcd = etcd_factory("--max-learners=3", "--bcrypt-cost=4")
    client, remote = etcd.client, Remote(etcd.url)
    client.member_add("http://127.0.0.1:1", is_learner=True)
    before = contents(etcd)
    remote.start()
    for add in DATA.values():
        add(etcd)
    for number in (2, 3):
        client.member_add(f"http://127.0.0.1:{number}", is_learner=True)
        client.lease_grant(600)
    client.role_add("reader")
    gateway.call(etcd.url, "maintenance/alarm", action="ACTIVATE", memberID=1, alarm="NOSPACE")
    remote.enable_auth("secret")
    remote.close()
    assert contents(etcd) == before
    # The password has gone with its user, so it does not unlock the server again.
    etcd.enable_auth("secret")
    with pytest.raises(RuntimeError, match="refused to delete them"):
        remote.reset()
