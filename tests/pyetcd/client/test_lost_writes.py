"""No client or command repeats a write whose response is lost, or lets a failover repeat it."""

import pytest

from pyetcd.client import Client, Compare, Put, Unavailable, etcd3, v2
from pyetcd.client.connections import Connections
from pyetcd.client.errors import Attempt
from pyetcd.client.exchange import BlockingTransport
from pyetcd.client.transport import NoAnswer
from pyetcd.ctl.main import run

V3_WRITES = [
    ("put", "k", "v"),
    ("txn", [Compare("k", "version", "==", 0)], [Put("k", "v")]),
    ("stm", lambda stm: stm.delete("k")),
    ("member_add", ["http://localhost:2380"]),
    ("member_update", 1, ["http://localhost:2380"]),
    ("role_grant_permission", "r", "read", "k"),
    ("role_revoke_permission", "r", "k"),
    *((name,) for name in ("auth_enable", "auth_disable")),
    *((name, 1) for name in ("compact", "lease_revoke", "member_promote", "member_remove")),
    *((name, "k", 1) for name in ("revert", "revert_prefix")),
    *((name, "k") for name in ("delete", "delete_prefix")),
    *((name, "n") for name in ("role_add", "role_delete", "user_delete")),
    *((f"user_{verb}", "u", "x") for verb in ("add", "passwd", "grant_role", "revoke_role")),
]
ETCD3_WRITES = [
    ("replace", "k", "old", "new"),
    ("lease", 10, 1),
    *((name, "k", "v") for name in ("put", "put_if_not_exists")),
    *((name, "k") for name in ("delete", "delete_prefix")),
    *((name, 1) for name in ("compact", "remove_member", "revoke_lease")),
]
V2_WRITES = [("set", "k", "v"), ("create_in_order", "d", "v"), ("set_dir", "d"), ("delete", "k")]
COMMANDS = ["put k v", "del k", "lease revoke 1", "user delete u", "role add r", "compaction 1"]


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


@pytest.mark.parametrize("prefix", ["", "view/"])
def test_v3_write_is_sent_once(etcd, repeatable, prefix):
    with Client(etcd.url) as client:
        for name, *arguments in V3_WRITES:
            repeatable.clear()
            with pytest.raises(Unavailable, match="may have been applied"):
                getattr(client.namespace(prefix) if prefix else client, name)(*arguments)
            assert repeatable == [False], name


def test_python_etcd3_write_is_sent_once(etcd, repeatable):
    with etcd3.client(etcd.host, etcd.port) as client:
        for name, *arguments in ETCD3_WRITES:
            repeatable.clear()
            with pytest.raises(etcd3.exceptions.Etcd3Exception):
                getattr(client, name)(*arguments)
            assert repeatable == [False], name


@pytest.mark.asyncio
async def test_v2_write_is_sent_once(etcd, repeatable):
    async with v2.Client([etcd.url]) as client:
        for name, *arguments in V2_WRITES:
            repeatable.clear()
            with pytest.raises(Unavailable, match="may have been applied"):
                await getattr(client, name)(*arguments)
            assert repeatable == [False], name


@pytest.mark.parametrize("command", COMMANDS)
def test_write_of_a_command_is_sent_once(etcd, repeatable, capsys, command):
    assert run(["--endpoints", etcd.url, *command.split()]) != 0
    assert (repeatable, "may have been applied" in capsys.readouterr().err) == ([False], True)
