"""Errors of the server and of the command line, with hints for the user."""

import asyncio
import io
import os
import subprocess
import sys
from itertools import product
from types import SimpleNamespace

import pytest

from pyetcd.client.errors import Attempt, Symptom, Unavailable
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.protocol.v3_errors import NO_LEADER, NOT_SENT, TIMED_OUT
from pyetcd.testing import Server
from tests.pyetcd.client.v2.fake_member import FakeMember
from tests.pyetcd.ctl.commands import Ctl

pytestmark = pytest.mark.asyncio


@pytest.fixture
def ctl(server: FakeMember, capsys: pytest.CaptureFixture[str]) -> Ctl:
    return Ctl(capsys, server.url)


async def test_rejected_membership_change_is_known_not_to_be_applied(
    server: FakeMember, ctl: Ctl
) -> None:
    reason = "etcdserver: re-configuration failed due to not enough started members"
    server.tell({"code": 2, "message": reason}, status=500)
    assert (await ctl("member", "remove", "1")).err == f"Error: {reason}\n"


async def test_write_is_not_repeated_if_a_proxy_reports_a_refused_connection(
    server: FakeMember, ctl: Ctl
) -> None:
    server.tell(b"dial tcp 127.0.0.1:2379: connect: connection refused", status=502)
    assert "the write may have been applied" in (await ctl("put", "a", "1")).err
    assert server.targets == ["POST /v3/kv/put"]


async def test_only_refused_connections_are_retried_and_only_until_the_dial_timeout(
    ctl: Ctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_, **__):
        sent.append(len(pauses))
        assert len(sent) < 9
        attempts = tuple(Attempt("m", "failed", symptom=symptom) for symptom in symptoms)
        raise Unavailable(attempts, maybe_done=maybe_done)

    sent, pauses = [], []
    clock = SimpleNamespace(monotonic=lambda: 100 + len(pauses), sleep=pauses.append)
    monkeypatch.setattr("pyetcd.ctl.v3.connection.time", clock)
    monkeypatch.setattr(GatewayClient, "call", fail)
    for *symptoms, maybe_done in product(*[(Symptom.REFUSED, None)] * 2, (False, True)):
        del sent[:], pauses[:]
        assert (await ctl("--dial-timeout=2s", "put", "a", "1")).code == 1
        assert sent == ([0] if maybe_done or None in symptoms else [0, 1, 2])


@pytest.mark.parametrize(
    ("command", "typed", "is_write"),
    [
        ("put a 1", "", True),
        ("get a", "", False),
        ("txn", "\nget a\n\nput a 1\n\n", True),
        ("txn", "\nget a\n\nget b\n\n", False),
        ("alarm list", "", False),
        ("downgrade enable 3.5", "", True),
        ("downgrade validate 3.5", "", False),
    ],
)
async def test_request_timeout_suggests_the_health_check(
    server: FakeMember,
    ctl: Ctl,
    monkeypatch: pytest.MonkeyPatch,
    command: str,
    typed: str,
    is_write: bool,
) -> None:
    monkeypatch.setattr(sys, "stdin", io.StringIO(typed))
    server.fail("silent")
    outcome = await ctl("--command-timeout", "20ms", *command.split())
    warning = "the write may have been applied\n" if is_write else ""
    hint = "the cluster may have lost quorum; for a diagnosis, run: pyetcdctl health"
    assert outcome.err == f"Error: context deadline exceeded\n{warning}{hint}\n"


@pytest.mark.parametrize("command", ["put a 1", "lease grant 5", "set a 1"])
@pytest.mark.parametrize(
    ("message", "has_hint"),
    [
        (NOT_SENT[1], True),
        (NO_LEADER[1], True),
        (TIMED_OUT[1], True),
        ("etcdserver: member 1 has no connection to a majority", True),
        ("etcdserver: no space left on the disk of m1", False),
    ],
)
async def test_lost_quorum_suggests_the_health_check(
    server: FakeMember, ctl: Ctl, command: str, message: str, has_hint: bool
) -> None:
    server.tell({"code": 14, "message": message}, status=503)
    errors = (await ctl(*command.split())).err
    assert message in errors
    assert ("lost quorum" in errors and "pyetcdctl health" in errors) == has_hint


async def test_unknown_command_suggests_similar_v3_commands(ctl: Ctl) -> None:
    """`set` is as similar to `pet`, but writes a key that `get` does not find."""
    outcome = await ctl("pet", "a", "1")
    assert "Did you mean this?\n\tput\n\tget\n\n" in outcome.err


@pytest.mark.slow
@pytest.mark.every_build
async def test_extra_commands_do_not_break_etcdctl_abbreviations(ctl: Ctl) -> None:
    names = [
        "alarm",
        "auth",
        "check",
        "compaction",
        "completion",
        "defrag",
        "del",
        "downgrade",
        "elect",
        "endpoint",
        "get",
        "lease",
        "lock",
        "make-mirror",
        "member",
        "move-leader",
        "options",
        "put",
        "role",
        "snapshot",
        "txn",
        "user",
        "version",
        "watch",
    ]
    for name in names:
        starts = (name[:length] for length in range(1, len(name) + 1))
        shortest = next(start for start in starts if sum(n.startswith(start) for n in names) == 1)
        assert (await ctl(shortest, "--help")).out == (await ctl(name, "--help")).out, shortest


async def test_unauthenticated_request_suggests_the_user_flag(server: FakeMember, ctl: Ctl) -> None:
    server.tell({"code": 3, "message": "etcdserver: user name is empty"}, status=400)
    outcome = await ctl("get", "a")
    assert outcome.err == "Error: etcdserver: user name is empty\nlog in: pyetcdctl --user=NAME\n"


@pytest.mark.parametrize(("voters", "is_blocked"), [(2, True), (3, False), (4, False)])
async def test_added_member_that_blocks_writes_is_reported(
    server: FakeMember, ctl: Ctl, voters: int, is_blocked: bool
) -> None:
    members = [{"ID": str(number), "name": f"m{number}"} for number in range(1, voters)]
    members.append({"ID": "8", "name": "learner", "isLearner": True})
    new = {"ID": "9", "peerURLs": ["http://h:1"]}
    server.tell({"header": {}, "member": new, "members": [*members, new]})
    outcome = await ctl("member", "add", "new", "--peer-urls=http://h:1")
    note = "the cluster accepts no writes until the new member runs\n"
    assert outcome.err == (note if is_blocked else "")


async def test_peer_port_as_endpoint_is_explained(server: FakeMember, ctl: Ctl) -> None:
    server.tell(b"404 page not found\n", status=404)
    outcome = await ctl("get", "a")
    assert outcome.err.endswith("\nclients use port 2379; port 2380 is for members\n")


async def test_empty_endpoint_list_does_not_default_to_localhost(
    capsys: pytest.CaptureFixture[str],
) -> None:
    for flag in ("--endpoints=", "--endpoints=,"):
        outcome = await Ctl(capsys)(flag, "get", "a")
        assert outcome.code == 2
        assert outcome.err.startswith("Error: etcdclient: no available endpoints\n")


async def test_unknown_flag_is_rejected(ctl: Ctl) -> None:
    outcome = await ctl("--bogus", "get", "a")
    assert outcome.err.startswith("Error: unknown flag: --bogus\n")


@pytest.mark.parametrize(
    ("command", "hint"),
    [
        ("undelete --prefix a", "did you mean get --prefix KEY?"),
        ("get --prev-kv a", "did you mean history KEY?"),
        ("get --recursive a", "did you mean --prefix?"),
        ("put --recursive a 1", "see pyetcdctl put --help"),
        ("set --prefix a 1", "did you mean ls --recursive KEY?"),
    ],
)
async def test_flag_of_another_command_is_explained_for_the_same_api(
    ctl: Ctl, command: str, hint: str
) -> None:
    assert (await ctl(*command.split())).err.splitlines()[1] == hint


@pytest.mark.parametrize(
    ("typed", "known"),
    [
        ("copy a b", "cp KEY NEW_KEY"),
        ("rename a b", "mv KEY NEW_KEY"),
        ("undo a", "revert KEY --to MOMENT"),
        ("find a", 'get "" --prefix --keys-only'),
        ("tree", 'get "" --prefix --keys-only'),
        ("config", "options"),
        ("login", "--user=NAME COMMAND"),
        ("role grant-permission r rw /foo", "expected read, write or readwrite"),
    ],
)
async def test_commands_of_other_tools_suggest_the_equivalent_command(
    ctl: Ctl, typed: str, known: str
) -> None:
    assert known in (await ctl(*typed.split())).err


@pytest.mark.parametrize("command", ["get a", "health"])
async def test_endpoint_with_a_path_is_explained(
    server: FakeMember, ctl: Ctl, command: str
) -> None:
    for _ in range(3):
        server.tell(b"404 page not found\n", status=404)
    ctl.endpoint = f"{server.url}/v3"
    outcome = await ctl(*command.split())
    assert outcome.err.endswith(f"path /v3, which only a reverse proxy needs; try {server.url}\n")


@pytest.mark.parametrize(
    "command", ["get a", "watch a", "history a", "diff a --from=2", "revert a --only=2", "ls"]
)
async def test_url_of_the_web_ui_is_explained(etcd: Server, ctl: Ctl, command: str) -> None:
    ctl.endpoint = f"{etcd.url}/ui/"
    outcome = await ctl(*command.split())
    assert f"path /ui, which only a reverse proxy needs; try {etcd.url}\n" in outcome.err


async def test_move_leader_skips_endpoints_that_are_down(server: FakeMember, ctl: Ctl) -> None:
    async with FakeMember() as down:
        down.always("POST", "/v3/maintenance/status", status=503)
        ctl.endpoint = f"{down.url},{server.url}"
        server.tell({"header": {"member_id": "1"}, "leader": "1"})
        server.tell({})
        assert (await ctl("move-leader", "2")).out == "Leadership transferred from 1 to 2\n"
        server.tell({"header": {"member_id": "1"}, "leader": "2"})
        outcome = await ctl("move-leader", "3")
        assert (outcome.code, outcome.err.splitlines()[-1]) == (128, f"no response from {down.url}")
        ctl.endpoint = down.url
        assert (await ctl("move-leader", "2")).code == 1


@pytest.mark.parametrize("is_terminal", [False, True])
async def test_wildcard_is_explained_on_a_terminal(
    server: FakeMember, ctl: Ctl, monkeypatch: pytest.MonkeyPatch, is_terminal: bool
) -> None:
    server.tell({})
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
    note = "Note: * is not a wildcard; to match a prefix, run: pyetcdctl get --prefix app/\n"
    assert (await ctl("get", "app/*")).err == (note if is_terminal else "")


async def test_unquoted_key_is_explained(server: FakeMember, ctl: Ctl) -> None:
    server.tell({})
    server.tell({}, status=404)
    outcome = await ctl("get", "my", "key")
    assert (outcome.code, outcome.out) == (0, "")
    assert 'use: "my key"' in outcome.err


@pytest.mark.slow
@pytest.mark.every_build
async def test_key_command_of_the_v2_api_is_explained_on_terminals_only(
    server: FakeMember,
) -> None:
    server.always("GET", "/v2/keys/", {"action": "get", "node": {"key": "/", "dir": True}})
    command = [sys.executable, "-m", "pyetcd.ctl", "--no-sync", "--endpoints", server.url, "ls"]
    process = await asyncio.create_subprocess_exec(*command, stderr=subprocess.PIPE)
    assert await process.communicate() == (None, b"")
    screen, terminal = os.openpty()
    process = await asyncio.create_subprocess_exec(*command, stderr=terminal)
    await process.wait()
    assert os.read(screen, 1000).startswith(b"ls uses the keys of the v2 API")
    os.close(terminal)
    os.close(screen)


async def test_slow_requests_are_shown_with_their_reason(server: FakeMember, ctl: Ctl) -> None:
    requests = [
        {"ended_at": "2026-01-01T00:00:02.000Z", "seconds": 1.25, "kind": "Put", "key": "a2V5"}
        | {"client": "10.0.0.7:40312", "waited_for": "disk"},
        {"ended_at": "2026-01-01T00:00:01.000Z", "seconds": 0.2, "kind": "Range", "key": "YQ=="}
        | {"range_end": "Yg==", "waited_for": "majority"},
    ]
    server.always("POST", "/v3/maintenance/slow", {"requests": requests, "count": "2"})
    outcome = await ctl("endpoint", "slow")
    assert outcome.out == (
        f"2026-01-01T00:00:02.000Z, 1.25s, Put, key, disk, 10.0.0.7:40312, {server.url}\n"
        f"2026-01-01T00:00:01.000Z, 200ms, Range, [a, b), majority, , {server.url}\n"
    )


async def test_endpoint_with_a_path_is_no_error(server: FakeMember, capsys) -> None:
    server.tell({"header": {"revision": "2"}})
    assert (await Ctl(capsys, f"{server.url}/proxy")("put", "a", "1")).code == 0
