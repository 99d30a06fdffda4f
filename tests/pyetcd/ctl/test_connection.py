"""Global flags, endpoints, passwords, errors, help and shell completion of pyetcdctl."""

import asyncio
import json
import os
import ssl
import subprocess
import sys
from pathlib import Path

import pytest

from pyetcd.client.errors import NO_QUORUM
from pyetcd.client.v2 import Client
from pyetcd.ctl.commands import SHARED, V2, V3
from pyetcd.ctl.main import run
from pyetcd.ctl.settings import split_user
from pyetcd.testing.certificates import Authority
from tests.pyetcd.client.v2.fake_member import FakeMember, event, member
from tests.pyetcd.ctl.commands import Ctl

pytestmark = pytest.mark.asyncio

# Nothing listens on port 1 of the loopback.
DOWN = "http://127.0.0.1:1"
REFUSED = "dial tcp 127.0.0.1:1: connect: connection refused"


@pytest.fixture
def ctl(capsys: pytest.CaptureFixture[str]) -> Ctl:
    return Ctl(capsys)


async def test_endpoints_come_from_flags_and_variables(
    server: FakeMember, ctl: Ctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    server.always("GET", "/v2/keys/a", event())
    for name in ("PEERS", "ENDPOINT", "ENDPOINTS"):
        monkeypatch.setenv(f"ETCDCTL_{name}", server.url)
        assert (await ctl("--no-sync", "get", "a")).code == 0, name
        monkeypatch.setenv(f"ETCDCTL_{name}", DOWN)
    for flag in ("-C", "--peers", "--endpoint", "--endpoints"):
        assert (await ctl("--no-sync", flag, server.url, "get", "a")).code == 0, flag
        assert (await ctl("get", "a", "--no-sync", flag, server.url)).code == 0, flag


async def test_command_uses_endpoints_of_members(server: FakeMember, ctl: Ctl) -> None:
    server.tell({"members": [member("1", server.url)]})
    server.tell(event())
    outcome = await ctl("--debug", "--endpoints", server.url, "get", "a")
    assert (outcome.code, outcome.out) == (0, "1\n")
    assert outcome.err.splitlines() == [
        f"start to sync cluster using endpoints({server.url})",
        f"cURL Command: curl -X GET {server.url}/v2/members",
        f"got endpoints({server.url}) after sync",
        f"Cluster-Endpoints: {server.url}",
        "cURL Command: curl -X GET "
        f"{server.url}/v2/keys/a?quorum=false&recursive=false&sorted=false",
    ]


async def test_debug_hides_passwords(server: FakeMember, ctl: Ctl) -> None:
    server.tell(status=404)
    server.tell({"user": "u"}, status=201)
    outcome = await ctl(
        "--debug", "--no-sync", "--endpoints", server.url, "-u", "root:hush", "user", "add", "u:sh"
    )
    assert outcome.out == "User u created\n"
    assert "PUT" in outcome.err
    assert "hush" not in outcome.err
    assert '"sh"' not in outcome.err
    assert server.asked[0].headers["Authorization"] == "Basic cm9vdDpodXNo"


async def test_unreachable_cluster_is_reported_with_reasons(server: FakeMember, ctl: Ctl) -> None:
    message = "Error:  client: etcd cluster is unavailable or misconfigured"
    lines = [message, f"error #0: {REFUSED}", ""]
    outcome = await ctl("--endpoints", DOWN, "get", "a")
    assert (outcome.code, outcome.err.splitlines()) == (2, lines)
    outcome = await ctl("--no-sync", "--endpoints", DOWN, "get", "a")
    assert (outcome.code, outcome.err.splitlines()) == (4, lines)
    outcome = await ctl("--no-sync", "--endpoints", DOWN, "member", "list")
    in_one_line = f"{message.removeprefix('Error:  ')}; error #0: {REFUSED}\n"
    assert (outcome.code, outcome.err) == (1, in_one_line)


@pytest.mark.parametrize(
    ("api", "command"),
    [
        ("2", "get a"),
        *(("3", command) for command in ("get a", "health", "downgrade status")),
        *(("3", f"endpoint {name} -w json") for name in ("health", "status")),
    ],
)
@pytest.mark.slow
async def test_only_a_refused_default_endpoint_gets_advice_and_only_on_stderr(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, api: str, command: str
) -> None:
    monkeypatch.setenv("ETCDCTL_API", api)
    monkeypatch.setattr(f"pyetcd.ctl.v{api}.connection.DEFAULT_ENDPOINTS", (DOWN,))
    for flags in ([], [f"--endpoints={DOWN}"]):
        assert await asyncio.to_thread(run, ["--dial-timeout=100ms", *flags, *command.split()])
        output, error = capsys.readouterr()
        assert REFUSED in output + error
        assert "--endpoints" not in output
        assert ("list other members with --endpoints" in error) == (not flags)


async def test_cluster_without_advertised_urls_gets_a_hint(server: FakeMember, ctl: Ctl) -> None:
    server.tell({"members": [member("1")]})
    outcome = await ctl("--endpoints", server.url, "get", "a")
    assert outcome.code == 4
    assert "Try '--no-sync'" in outcome.err


async def test_server_that_is_not_etcd_is_reported(server: FakeMember, ctl: Ctl) -> None:
    for _ in range(2):
        server.tell(b"<html>")
    outcome = await ctl("--endpoints", server.url, "get", "a")
    assert outcome.code == 4
    assert "invalid json" in outcome.err


async def test_silent_member_is_limited_by_total_timeout(server: FakeMember, ctl: Ctl) -> None:
    for _ in range(2):
        server.fail("silent")
    limits = ("--total-timeout", "20ms", "--timeout", "0", "--endpoints", server.url)
    outcome = await ctl(*limits, "get", "a")
    assert (outcome.code, outcome.err) == (2, f"Error:  context deadline exceeded\n{NO_QUORUM}\n")
    outcome = await ctl("--no-sync", *limits, "get", "a")
    assert (outcome.code, outcome.err) == (4, f"Error:  context deadline exceeded\n{NO_QUORUM}\n")


async def test_write_without_response_warns_that_it_may_have_been_applied(
    server: FakeMember, ctl: Ctl
) -> None:
    server.fail("close")
    outcome = await ctl("--no-sync", "--endpoints", server.url, "set", "a", "1")
    assert outcome.code == 4
    assert "the write may have been applied\n" in outcome.err


async def test_user_in_the_environment_is_used(
    server: FakeMember, ctl: Ctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ETCDCTL_USERNAME", "root:hush")
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", server.url)
    server.tell(event())
    assert (await ctl("--no-sync", "get", "a")).code == 0
    assert server.asked[0].headers["Authorization"] == "Basic cm9vdDpodXNo"


async def test_missing_password_is_read_from_stdin(
    server: FakeMember, ctl: Ctl, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    typed = tmp_path / "typed"
    typed.write_text("hush\n")
    with typed.open() as stdin:
        monkeypatch.setattr("sys.stdin", stdin)
        assert split_user("root", "Password: ") == ("root", "hush")
        outcome = await ctl("--no-sync", "--endpoints", server.url, "-u", "root", "get", "a")
    assert (outcome.code, outcome.err) == (1, "Error reading password: EOF\n")
    assert split_user("root:a:b", "") == ("root", "a:b")


async def test_value_from_stdin_is_unchanged(
    server: FakeMember, ctl: Ctl, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    typed = tmp_path / "typed"
    typed.write_bytes(b"a\n\xff\n")
    server.tell(event())
    with typed.open() as stdin:
        monkeypatch.setattr("sys.stdin", stdin)
        where = ("--no-sync", "--endpoints", server.url)
        assert (await ctl(*where, "set", "k")).code == 0
        again = await ctl(*where, "set", "k")
    assert server.asked[0].body == "value=a%0A%FF%0A"
    assert (again.code, again.err) == (1, "Error:  value required\n")


@pytest.mark.parametrize(
    ("args", "code", "error"),
    [
        (["bogus"], 3, "No help topic for 'bogus'\nsee pyetcdctl --help\n"),
        (["sett", "a"], 3, "No help topic for 'sett'\ndid you mean set?\n"),
        (["member", "lst"], 3, "No help topic for 'lst'\ndid you mean list?\n"),
        (["put", "a", "1"], 3, "No help topic for 'put'\ndid you mean set KEY VALUE?\n"),
        (["user", "create", "a"], 3, "No help topic for 'create'\ndid you mean add?\n"),
        (["set", "--tttl", "1"], 1, "flag provided but not defined: -tttl\ndid you mean --ttl?\n"),
        (["--timeout", "1x", "ls"], 1, 'invalid value "1x" for flag -dial-timeout: parse error\n'),
        (["set", "a", "-ttl", "x"], 1, 'invalid value "x" for flag -ttl: parse error\n'),
        (
            ["set", "a", "-5"],
            1,
            "flag provided but not defined: -5\nput -- before the arguments if a value begins with"
            " a dash\n",
        ),
        (["get", "--bogus"], 1, "flag provided but not defined: -bogus\n"),
        (["--endpoints", "ftp://h", "ls"], 1, "endpoint ftp://h is not of the form"),
        (["--ca-file", "/no/such.pem", "ls"], 1, "cannot use the CA file /no/such.pem"),
        (
            ["--insecure-transport=false", "--endpoints", DOWN, "--user", "root:hush", "ls"],
            1,
            f"endpoint {DOWN} would get the password in plain text; use https://",
        ),
    ],
)
async def test_invalid_command_line_is_explained(
    ctl: Ctl, args: list[str], code: int, error: str
) -> None:
    outcome = await ctl(*args)
    assert outcome.code == code
    assert outcome.err.startswith(error)


@pytest.mark.slow
@pytest.mark.every_build
async def test_control_characters_are_escaped_on_terminals_only(
    server: FakeMember,
) -> None:
    value = "\x1b[31mred\x07\ttab\nline\udcff"
    server.always("GET", "/v2/keys/a", event(value=value))
    command = [sys.executable, "-m", "pyetcd.ctl", "--no-sync", "--endpoints", server.url]

    async def printed(stdout: int) -> bytes:
        process = await asyncio.create_subprocess_exec(*command, "get", "a", stdout=stdout)
        out, _ = await process.communicate()
        return out

    assert await printed(subprocess.PIPE) == value.encode(errors="surrogateescape") + b"\n"
    screen, terminal = os.openpty()
    await printed(terminal)
    os.write(terminal, b"end")
    shown = b""
    # The kernel passes on what was written in pieces.
    while not shown.endswith(b"end"):
        shown += os.read(screen, 1000)
    assert shown.removesuffix(b"end") == b"\\x1b[31mred\\x07\ttab\r\nline\\xff\r\n"
    os.close(terminal)
    os.close(screen)


@pytest.mark.slow
@pytest.mark.every_build
async def test_unwritable_output_is_reported_in_one_line(tmp_path) -> None:
    command = f"ulimit -f 0; {sys.executable} -B -m pyetcd.ctl help >output"
    process = await asyncio.create_subprocess_shell(command, stderr=subprocess.PIPE, cwd=tmp_path)
    _, err = await process.communicate()
    assert err == b"Error:  cannot write to standard output: File too large\n"
    assert process.returncode == 1


@pytest.mark.parametrize("args", [[], ["help"], ["-h"], ["help", "set"], ["member"], ["-v"]])
async def test_help_and_version_exit_with_0(ctl: Ctl, args: list[str]) -> None:
    outcome = await ctl(*args)
    assert outcome.code == 0
    assert "pyetcdctl" in outcome.out


async def test_help_begins_with_examples_and_leads_to_every_command_and_flag(
    ctl: Ctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("ETCDCTL_API", raising=False)
    grouped, rest = (await ctl("--help")).out.split("For the v2 API and older scripts:")
    assert "pyetcdctl put " in grouped.splitlines()[3]
    older = rest.partition("\n\n")[0].replace(",", " ").split()
    assert set(older) == {"defrag", "cluster-health", "backup", *(V2.keys() - V3.keys())}
    for name in {*V3, *SHARED} - {*older, "make-mirror"}:
        assert f"\n  {name} " in grouped
    assert '"pyetcdctl options"' in " ".join(rest.split())
    options = (await ctl("options")).out
    assert "--keepalive-time" in options
    assert "ETCDCTL_ENDPOINTS" in options


async def test_help_shows_the_arguments_of_a_command_in_a_group(ctl: Ctl) -> None:
    outcome = await ctl("help", "member", "add")
    assert "pyetcdctl member add [OPTIONS] <name> <peerURL>" in outcome.out


@pytest.mark.parametrize(
    ("line", "completions"),
    [
        ("pyetcdctl clu", {"cluster-health"}),
        ("pyetcdctl --endpoints h:1 member re", {"remove"}),
        ("pyetcdctl auth ", {"enable", "disable"}),
        ("pyetcdctl bogus x", set()),
        ("pyetcdctl set --tt", {"--ttl"}),
    ],
)
async def test_shell_completes_commands_and_flags(
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    line: str,
    completions: set[str],
) -> None:
    monkeypatch.setenv("_PYETCDCTL_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_WORDS", line)
    monkeypatch.setenv("COMP_CWORD", str(line.count(" ")))
    with pytest.raises(SystemExit):
        run([])
    printed = capsys.readouterr().out.split()
    assert {each.removeprefix("plain,") for each in printed} == completions


@pytest.mark.slow
@pytest.mark.every_build
async def test_https_endpoint_needs_a_trusted_certificate(ctl: Ctl, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    cert, key = authority.issue("client")
    server_cert, server_key = authority.issue("server")
    server, url = await _serve_tls(authority, server_cert, server_key)
    async with server:
        tls = ("--ca-file", authority.path, "--cert-file", cert, "--key-file", key)
        outcome = await ctl("--no-sync", "--endpoints", url, *tls, "get", "a")
        assert (outcome.code, outcome.out) == (0, "1\n")
        outcome = await ctl("--endpoints", url, "get", "a")
        assert outcome.code == 4
        assert "certificate" in outcome.err


async def _serve_tls(authority: Authority, cert: str, key: str) -> tuple[asyncio.Server, str]:
    """Start a server that requires a client certificate, and answers one request."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.path)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_cert_chain(cert, key)

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        body = json.dumps(event()).encode()
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(body) + body)
        await writer.drain()
        writer.close()

    server = await asyncio.start_server(answer, "127.0.0.1", 0, ssl=context)
    return server, f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"


async def test_default_endpoints_are_tried_in_order(ctl: Ctl, monkeypatch: pytest.MonkeyPatch):
    """The legacy port, which comes last, may belong to another server."""
    monkeypatch.setattr("random.shuffle", list.reverse)
    assert Client().endpoints[0].endswith(":2379")
    defaults = ("http://127.0.0.1:1", "http://127.0.0.1:2")
    monkeypatch.setattr("pyetcd.ctl.v2.connection.DEFAULT_ENDPOINTS", defaults)
    errors = (await ctl("get", "key")).err
    assert errors.index("127.0.0.1:1") < errors.index("127.0.0.1:2")


@pytest.mark.parametrize(("flags", "scheme"), [((), "http"), (("--cacert", "none.pem"), "https")])
async def test_tls_flags_apply_to_the_default_endpoints(
    ctl: Ctl, monkeypatch: pytest.MonkeyPatch, flags: tuple[str, ...], scheme: str
) -> None:
    monkeypatch.setattr("pyetcd.ctl.v2.connection.DEFAULT_ENDPOINTS", ("http://127.0.0.1:1",))
    monkeypatch.setattr(
        "pyetcd.client.settings.tls_context", lambda **_: ssl.create_default_context()
    )
    outcome = await ctl("--debug", *flags, "cluster-health")
    assert f"{scheme}://127.0.0.1:1" in outcome.err + outcome.out
