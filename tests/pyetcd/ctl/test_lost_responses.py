"""Commands with several requests read linearizably, and repeat no write whose response is lost.

tests/pyetcd/client/test_lost_writes.py covers those that only write keys or send one request.
"""

import asyncio
from itertools import count

import pytest

from pyetcd.client.connections import Connections
from pyetcd.client.errors import Attempt
from pyetcd.client.exchange import BlockingTransport
from pyetcd.client.transport import NoAnswer
from pyetcd.ctl.main import run
from pyetcd.ctl.v3.check import LOADS, Load
from pyetcd.testing import gateway

# Each command, with a text that only one of its writes contains
V3 = [
    ("defrag", "/defragment"),
    ("move-leader {id:x}", "/transfer-leadership"),
    ("alarm disarm", "DEACTIVATE"),
    ("put k v --ttl=60", "/put"),
    *(("auth enable", write) for write in ("/role/add", "/user/grant")),
    *(
        ("check datascale --auto-compact --auto-defrag", write)
        for write in ("/put", "/deleterange", "/compaction", "/defragment")
    ),
]
V2 = [
    *((f"user {verb} u --roles=r", "PUT") for verb in ("grant", "revoke")),
    *((f"role {verb} r --read --path=/", "PUT") for verb in ("grant", "revoke")),
    *((line, "PUT") for line in ("user add new:p", "user passwd u", "role add new", "auth enable")),
    *((line, "PUT") for line in ("member update {id:x} {url}", "import --snap=snap")),
    *((line, "POST") for line in ("member add new {url}", "mk --in-order d v")),
    *((line, "DELETE") for line in ("user remove u", "role remove r", "member remove {id:x}")),
    *((line, "DELETE") for line in ("auth disable", "rm --with-index=1 k")),
]


@pytest.fixture
def ctl(etcd, monkeypatch, tmp_path):
    """Return a function that returns a command's exit code, and the requests without a response."""

    def command(line, is_lost=lambda _: False, *, is_applied=False):
        lost = []

        def lossy(send):
            async def exchange(transport, endpoint, url, request, *arguments):
                if not is_lost(f"{request.method} {request.target} {request.message}"):
                    return await send(transport, endpoint, url, request, *arguments)
                lost.append(request)
                if is_applied:
                    await send(transport, endpoint, url, request, *arguments)
                raise NoAnswer(Attempt(endpoint, "reset"))

            return exchange

        words = line.format(id=etcd.member_id, url=etcd.url).split()
        with monkeypatch.context() as patch:
            for transport in (Connections, BlockingTransport):
                patch.setattr(transport, "exchange", lossy(transport.exchange))
            return run(["--endpoints", etcd.url, "--timeout=1m", *words]), lost

    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("ETCDCTL_API")
    monkeypatch.setitem(LOADS, "s", Load(clients=1, writes_per_second=1, keys=1))
    monkeypatch.setattr("pyetcd.ctl.v3.mirror.mirror._RETRY_SECONDS", 0)
    return command


def check_sent_once(ctl, line, write):
    code, lost = ctl(line, lambda request: write in request)
    assert (bool(code), [request.repeatable for request in lost]) == (True, [False]), line


@pytest.mark.sampled
@pytest.mark.parametrize(("line", "write"), V3)
def test_v3_write_is_sent_once(etcd, ctl, line, write):
    ctl("user add root --no-password")
    if line == "alarm disarm":
        gateway.call(etcd.url, "maintenance/alarm", action="ACTIVATE", alarm="CORRUPT", memberID=7)
    check_sent_once(ctl, line, write)
    ctl("alarm disarm")


@pytest.mark.slow
def test_v2_write_is_sent_once(ctl, monkeypatch, tmp_path):
    monkeypatch.setenv("ETCDCTL_API", "2")
    monkeypatch.setattr("pyetcd.ctl.v2.user.ask_password", lambda _: "password")
    (tmp_path / "snap").write_text('{"Root": {"Children": {"k": {"Value": "v"}}}}')
    assert ctl("user add u:p") == ctl("role add r") == (0, [])
    for line, write in V2:
        check_sent_once(ctl, line, write)


def lose_transaction(position):
    positions = count()
    return lambda request: "/txn" in request and next(positions) == position


@pytest.mark.sampled
@pytest.mark.parametrize("position", range(3))
def test_mirror_resumes_from_its_progress_instead_of_repeating_a_write(etcd, ctl, position):
    for key in ("a/1", "a/2"):
        etcd.client.put(key, "")
    line = "mirror --once --max-txn-ops=2 --prefix=a/ --dest-prefix=b/ {url}"
    code, (lost,) = ctl(line, lose_transaction(position), is_applied=True)
    versions = [kv.version for kv in etcd.client.get_prefix("b/").kvs]
    assert (code, versions) == ((0, [1, 1]) if position else (1, []))
    assert not lost.repeatable


@pytest.mark.slow
@pytest.mark.parametrize("line", ["lock job", "elect job me"])
def test_candidate_whose_response_is_lost_writes_its_key_once(etcd, ctl, monkeypatch, line):
    def show_and_resign(_settings, response):
        versions.extend(kv.version for kv in response.kvs)
        asyncio.current_task().cancel()

    versions, start = [], etcd.client.put("other", "")
    monkeypatch.setattr("pyetcd.ctl.v3.lock.show_keys", show_and_resign)
    code, lost = ctl(line, lose_transaction(0), is_applied=True)
    assert (code, len(lost), versions) == (0, 1, [1])
    assert etcd.client.get_prefix("").revision == start + 2


@pytest.mark.slow
def test_no_write_depends_on_a_read_that_may_be_stale(etcd, ctl, monkeypatch, tmp_path):
    monkeypatch.setattr("click.edit", lambda filename: None)
    (tmp_path / "keys.json").write_text('{"a/1": "v"}')
    start = etcd.client.put("ab", "")
    for line in (
        *("import keys.json", "edit a/1", "cp --prefix a/ b/", "mv b/1 c", "undelete b/1"),
        *("check datascale", "mirror --once --prefix=a/ --dest-prefix=d/ {url}"),
        f"revert --prefix a --to={start - 1}",
    ):
        assert ctl(line, lambda request: "serializable" in request and pytest.fail(request))[0] == 0
