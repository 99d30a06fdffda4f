"""`get --ttl` prints how long a key still exists, and `put --ttl` sets that."""

import asyncio
import json
import re
import time

import pytest

from pyetcd.client.renewal import Renewal
from pyetcd.ctl.main import run
from pyetcd.ctl.v3.connection import ClusterClient
from pyetcd.testing import Server


def test_get_prints_remaining_ttl_in_each_format(capsys: pytest.CaptureFixture[str]) -> None:
    with Server() as server:

        def printed(*args: str) -> str:
            assert run(["--endpoints", server.url, *args]) == 0
            return capsys.readouterr().out

        (lease,) = re.findall(r"lease (\w+) granted", printed("lease", "grant", "60"))
        printed("put", "a", "1", "--lease", lease)
        printed("put", "b", "2")
        first, value, ttl, *others = printed("get", "a", "c", "--ttl").splitlines()
        assert (first, value, others) == ("a", "1", ["b", "2", "-1"])
        assert 50 < int(ttl) <= 60
        kvs = json.loads(printed("-w", "json", "get", "a", "c", "--ttl"))["kvs"]
        assert [kv["ttl"] > 0 for kv in kvs] == [True, False]
        fields = printed("-w", "fields", "get", "b", "--ttl")
        assert '"Lease" : 0\n"TTL" : -1\n' in fields
        assert "TTL" not in printed("-w", "fields", "get", "b")


def test_put_with_a_ttl_attaches_a_new_lease(etcd: Server, capsys) -> None:
    ctl = ["--endpoints", etcd.url]
    for wrong in (["0"], [""], ["1.5s"], ["soon"], ["5", "--lease=1"], ["5", "--ignore-lease"]):
        assert run([*ctl, "put", "a", "1", "--ttl", *wrong]) == 128
    assert etcd.client.get("a") is None
    for ttl in ("300", "5m"):
        assert run([*ctl, "put", "a", "1", "--ttl", ttl]) == run([*ctl, "get", "a", "--ttl"]) == 0
        *lines, left = capsys.readouterr().out.split()
        assert lines == ["OK", "a", "1"]
        assert 240 < int(left) <= 300


@pytest.mark.slow
def test_keep_alive_renews_its_lease_until_the_cluster_says_that_it_is_gone(etcd, monkeypatch):
    async def give_up_after_one_renewal(renewal, _renewals, renew):
        assert asyncio.get_running_loop()
        assert 0 < renewal.expires_at - sent_at[-1] <= 600
        etcd.advance(400)
        assert await renew(etcd.url, 30) == 600
        etcd.advance(pauses.pop(0))

    async def record(*arguments):
        sent_at.append(time.monotonic())
        return await open_stream(*arguments)

    sent_at, open_stream = [], ClusterClient.open
    monkeypatch.setattr(ClusterClient, "open", record)
    pauses, lease = [400, 700], etcd.client.lease_grant(600)
    command = ["--endpoints", etcd.url, "lease", "keep-alive", f"{lease:x}"]
    monkeypatch.setattr(Renewal, "run", give_up_after_one_renewal)
    etcd.advance(400)
    assert run([*command, "--once"]) == 0
    etcd.advance(400)
    assert (run(command), pauses) == (0, [])
    assert run([*command, "--once"]) == 2
