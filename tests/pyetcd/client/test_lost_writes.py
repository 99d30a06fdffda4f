"""No v2 call or command repeats a write whose response is lost, or lets a failover repeat it."""

import io
from inspect import signature
from itertools import product
from operator import attrgetter
from pathlib import Path

import click
import pytest

from pyetcd.client import Put, Unavailable, v2
from pyetcd.client.connections import Connections
from pyetcd.client.errors import Attempt
from pyetcd.client.exchange import BlockingTransport
from pyetcd.client.transport import NoAnswer
from pyetcd.ctl.main import run

V2_WRITES = [
    *((name, "k", "v") for name in ("set", "create_in_order")),
    *((name, "k") for name in ("set_dir", "delete", "members.add", "members.remove")),
    ("refresh", "k", 9),
    ("members.update", "1", "http://localhost:2380"),
    *((f"auth.{name}",) for name in ("enable", "disable")),
    *((f"auth.{verb}_role", "r") for verb in ("add", "remove", "grant", "revoke")),
    *((f"auth.{verb}_user", "u", "x") for verb in ("add", "grant", "revoke")),
    ("auth.remove_user", "u"),
    ("auth.set_password", "u", "x"),
]
V2_CONDITIONS = [{}, {"prev_exist": False}, {"prev_value": "v"}, {"prev_index": 3}]
COMMANDS = [
    *("put k v", "del k", "lease revoke 1", "compaction 1", "auth enable", "auth disable"),
    *("user add u:p", "user delete u", "user grant-role u r", "user revoke-role u r"),
    *("user passwd u", "lease grant 60", "put k v --ttl 60"),
    *("role add r", "role delete r"),
    *("role grant-permission r read k", "role revoke-permission r k"),
    *("member remove 1", "member promote 1", "downgrade enable 3.5", "downgrade cancel"),
    *(f"member {verb} 1 --peer-urls=http://localhost:2380" for verb in ("add", "update")),
    *(f"--no-sync {verb} k v" for verb in ("set", "mk", "update")),
    *(f"--no-sync {verb} k" for verb in ("rm", "mkdir", "setdir", "updatedir", "rmdir")),
]
# Commands that may read first, and how many writes each makes if a batch holds one key
KEY_COMMANDS = {
    **dict.fromkeys(["txn", "edit a/1", "undelete gone", "del --prefix a/"], 1),
    **dict.fromkeys(["revert a/1 --to {revision}", "revert --prefix a/ --to {revision}"], 1),
    **{
        f"{verb} {keys}": writes
        for verb in ("cp", "cp --overwrite", "mv", "mv --overwrite")
        for keys, writes in (("a/1 b", 1), ("--prefix a/ b/", 2))
    },
    "import keys.json": 2,
}


@pytest.fixture
def repeatable(monkeypatch) -> list[bool]:
    """Lose every response, and record for each request whether a failover would repeat it."""
    recorded = []

    async def exchange(_transport, endpoint, _url, request, *_):
        recorded.append(request.repeatable)
        raise NoAnswer(Attempt(endpoint, "reset"))

    for transport in (Connections, BlockingTransport):
        monkeypatch.setattr(transport, "exchange", exchange)
    return recorded


@pytest.mark.asyncio
async def test_v2_write_is_sent_once(etcd, repeatable):
    async with v2.Client([etcd.url]) as client:
        for (name, *arguments), options in product(V2_WRITES, V2_CONDITIONS):
            method = attrgetter(name)(client)
            if options.keys() <= signature(method).parameters.keys():
                repeatable.clear()
                with pytest.raises(Unavailable, match="may have been applied"):
                    await method(*arguments, **options)
                assert repeatable == [False], (name, options)


@pytest.mark.parametrize("command", COMMANDS)
def test_write_of_a_command_is_sent_once(etcd, repeatable, capsys, monkeypatch, command):
    monkeypatch.setattr("pyetcd.ctl.v3.auth._new_password", lambda *_: "password")
    assert run(["--endpoints", etcd.url, *command.split()]) != 0
    assert (repeatable, "may have been applied" in capsys.readouterr().err) == ([False], True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "lost"),
    [(command, lost) for command, writes in KEY_COMMANDS.items() for lost in range(1, writes + 1)],
)
def test_command_stops_at_whichever_write_loses_its_response(
    etcd, monkeypatch, tmp_path, command, lost
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    monkeypatch.setattr("pyetcd.ctl.v3.transactions.MAX_NESTED", 1)
    monkeypatch.setattr("sys.stdin", io.StringIO("\nput k v\n\n\n" if command == "txn" else "y\n"))
    monkeypatch.setattr(click, "edit", lambda filename: Path(filename).write_text("edited"))
    Path("keys.json").write_text('{"a/1": "imported", "c": "imported"}')
    revision = etcd.client.put("gone", "")
    etcd.client.delete("gone")
    start = etcd.client.txn([], [Put("a/1", ""), Put("a/2", "")]).revision
    repeatable = []

    def lossy(send):
        async def exchange(transport, endpoint, url, request, *arguments):
            response = await send(transport, endpoint, url, request, *arguments)
            is_read = request.target == "/v3/kv/range"
            if not is_read and etcd.client.get_prefix("").revision >= start + lost:
                repeatable.append(request.repeatable)
                raise NoAnswer(Attempt(endpoint, "reset"))
            return response

        return exchange

    with monkeypatch.context() as patch:
        for transport in (Connections, BlockingTransport):
            patch.setattr(transport, "exchange", lossy(transport.exchange))
        assert run(["--endpoints", etcd.url, *command.format(revision=revision).split()]) != 0
    assert repeatable == [False]
