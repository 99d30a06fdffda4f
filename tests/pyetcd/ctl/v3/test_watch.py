"""What the command `watch` prints for the messages of a scripted server."""

import json
from typing import Any

import pytest

from pyetcd.client.errors import Unavailable
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.ctl.main import run
from tests.pyetcd.client.v3.scripted_gateway import (
    CREATED,
    DENIED,
    ScriptedGateway,
    progress,
    put,
)

COMPACTED = {"header": {"member_id": "7"}, "canceled": True, "compact_revision": "8"}
CANCELED = "watch was canceled ({})\nError: watch is canceled by the server\n"
MISSED = CANCELED.format("etcdserver: mvcc: required revision has been compacted")


@pytest.fixture
def watch(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]):
    """Return a function that runs `watch`, and returns the exit code, the output and the errors."""

    def call(gateway: GatewayClient, *flags: str) -> tuple[Any, ...]:
        monkeypatch.setattr("pyetcd.ctl.v3.connection.GatewayClient", lambda _: gateway)
        return run(["watch", "a", *flags]), *capsys.readouterr()

    monkeypatch.setattr("pyetcd.client.outage._FIRST_SECONDS", 0)
    return call


@pytest.mark.parametrize(
    ("flags", "shown"), [([], ""), (["--progress-notify"], "progress notify: 5\n")]
)
def test_progress_is_printed_only_on_request(watch, flags: list[str], shown: str) -> None:
    gateway = ScriptedGateway(CREATED, progress(5), put("a", 6, "v"), DENIED)
    assert watch(gateway, *flags) == (
        5,
        f"{shown}PUT\na\nv\n",
        CANCELED.format("permission denied"),
    )


def test_cancellation_is_printed_as_json(watch) -> None:
    code, out, err = watch(ScriptedGateway(CREATED, COMPACTED), "--rev=2", "-w=json")
    assert (code, err) == (5, MISSED)
    assert json.loads(out) == {
        "Header": {"member_id": 7},
        "Events": [],
        "CompactRevision": 8,
        "Canceled": True,
        "Created": False,
    }


def test_watch_reconnects_silently(watch, caplog: pytest.LogCaptureFixture) -> None:
    class Restarting(ScriptedGateway):
        async def open(self, *args: object, **options: object):
            if self.connections == 1:
                self.connections += 1
                raise Unavailable(())
            return await super().open(*args, **options)

    messages = (CREATED, put("a", 5, "1"), None, CREATED, put("a", 6, "2"), COMPACTED)
    assert watch(Restarting(*messages, revision=6)) == (5, "PUT\na\n1\nPUT\na\n2\n", MISSED)
    assert not caplog.records


def test_watch_exits_if_the_cluster_has_lost_revisions(watch) -> None:
    gateway = ScriptedGateway(CREATED, put("a", 9, "v"), None, CREATED, put("a", 10))
    assert watch(gateway) == (5, "PUT\na\nv\n", MISSED)


def test_watch_warns_if_it_continues_on_another_cluster(watch, caplog) -> None:
    old, new = (CREATED | {"header": {"revision": "4", "cluster_id": id}} for id in "12")
    assert watch(ScriptedGateway(old, None, new, put("a", 5, "v"), DENIED))[1] == "PUT\na\nv\n"
    assert "a watch continues on cluster 2" in caplog.text
