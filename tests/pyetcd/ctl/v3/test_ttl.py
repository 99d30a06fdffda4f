"""`get --ttl` prints how long a key still exists, and `put --ttl` sets that."""

import json
import re

import pytest

from pyetcd.ctl.main import run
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
