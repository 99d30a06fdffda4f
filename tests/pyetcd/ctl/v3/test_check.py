"""The commands check perf and check datascale, with small loads."""

from collections import Counter
from collections.abc import Iterator
from unittest.mock import AsyncMock

import pytest

from pyetcd.client.errors import PermissionDenied, Unavailable
from pyetcd.ctl.main import run
from pyetcd.ctl.v3.check import LOADS, Load, Writes, results
from pyetcd.ctl.v3.connection import ClusterClient
from pyetcd.testing import Server
from tests.pyetcd.client.v2.fake_member import FakeMember
from tests.pyetcd.ctl.commands import Ctl

PREFIXES = {"perf": "/etcdctl-check-perf/", "datascale": "/etcdctl-check-datascale/"}


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    monkeypatch.setitem(LOADS, "s", Load(clients=5, writes_per_second=100, keys=20, seconds=0.2))
    with Server() as server:
        yield server


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "expected"),
    [("perf", " writes/s\n"), ("datascale", "PASS: Approximate system memory used : ")],
)
def test_check_writes_keys_and_deletes_them(
    server: Server, capsys: pytest.CaptureFixture[str], command: str, expected: str
) -> None:
    server.client.put("other", "")
    with server.client.watch_prefix(PREFIXES[command]) as events:
        code = run(["--endpoints", server.url, "check", command, "--auto-compact", "--auto-defrag"])
        out = capsys.readouterr().out
        assert expected in out
        # A busy machine may be too slow even for this load.
        assert code == out.endswith("FAIL\n")
        assert len(next(events).kv.value) in (512, 1024)
    assert [kv.key for kv in server.client.get_prefix("").kvs] == ["other"]


@pytest.mark.parametrize("command", PREFIXES)
def test_check_leaves_unrelated_keys_alone(
    server: Server, capsys: pytest.CaptureFixture[str], command: str
) -> None:
    key = f"{PREFIXES[command]}a"
    server.client.put(key, "1")
    assert run(["--endpoints", server.url, "check", command, "--load=small"]) == 3
    assert f"has keys. Delete with 'pyetcdctl del --prefix {PREFIXES[command]}' first" in (
        capsys.readouterr().err
    )
    for flag in (f"--prefix={key}", "--prefix=", "--auto-compact", "--auto-defrag"):
        assert run(["--endpoints", server.url, "check", command, flag]) == 3
    assert server.client.get(key) is not None


@pytest.mark.slow
@pytest.mark.parametrize("flag", ["--load=s", "--auto-defrag", "--auto-compact"])
def test_check_deletes_only_its_prefix_and_compacts_only_on_request(server: Server, flag: str):
    keys = ["/etcdctl-check-datascale/a", "p", "p.", "p0"]
    first, *_ = [server.client.put(key, "") for key in keys]
    assert run(["--endpoints", server.url, "check", "datascale", "--prefix=p/", flag]) == 0
    assert [kv.key for kv in server.client.get_prefix("").kvs] == keys
    is_compacted = run(["--endpoints", server.url, "get", "p", f"--rev={first}"]) != 0
    assert is_compacted == (flag == "--auto-compact")


def test_check_with_unknown_load_lists_the_valid_loads(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["check", "perf", "--load=x"]) == 4
    assert capsys.readouterr().err == "Error: unknown load option x\nexpected s, m, l or xl\n"


@pytest.mark.parametrize(
    ("writes", "failures"),
    [
        (Writes(1, 1, [0.5] * 91), []),
        (Writes(1, 0.1, [0.1] * 90), ["FAIL: Throughput too low: 90 writes/s"]),
        (Writes(1, 0.1, [0.6] * 100), ["Slowest request took too long: 0.600000s"]),
        (Writes(1, 0.1, [0, 0.3] * 50), ["Stddev too high: 0.150000s"]),
        (
            Writes(1, 0.1, [0.1] * 100, Counter(x=2)),
            ["FAIL: too many errors", "FAIL: ERROR(x) -> 2"],
        ),
        (
            Writes(1, 0.9, [0.1] * 50),
            [
                "FAIL: Throughput too low: 50 writes/s",
                "FAIL: pyetcdctl itself is too slow for this load; the cluster may be faster: "
                "measure it with etcdctl",
            ],
        ),
    ],
)
def test_results_name_each_failure(writes: Writes, failures: list[str]) -> None:
    *lines, last = results(writes, Load(clients=1, writes_per_second=100, keys=0))
    assert [line for line in lines if not line.startswith("PASS: ")] == failures
    assert last == ("FAIL" if failures else "PASS")


@pytest.mark.asyncio
async def test_datascale_needs_the_metrics_of_the_member(
    capsys: pytest.CaptureFixture[str],
) -> None:
    async with FakeMember() as member:
        for path in ("/v3/kv/range", "/v3/kv/deleterange"):
            member.always("POST", path, {})
        member.always("GET", "/metrics", {})
        outcome = await Ctl(capsys, member.url)("check", "datascale")
    assert outcome.code == 1
    assert (
        outcome.err
        == "Error: the first endpoint has no process_resident_memory_bytes in /metrics\n"
    )


def test_check_deletes_nothing_if_it_cannot_look_for_keys(etcd: Server, monkeypatch) -> None:
    for error in (PermissionDenied(403, "denied"), Unavailable(()), TimeoutError()):
        monkeypatch.setattr(ClusterClient, "call", call := AsyncMock(side_effect=error))
        assert (run(["--endpoints", etcd.url, "check", "datascale"]), call.call_count) == (1, 1)
