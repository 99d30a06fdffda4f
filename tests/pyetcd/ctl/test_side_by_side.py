"""Compares the output and exit codes of pyetcdctl and etcdctl, on pyetcd and on etcd.

Each program runs the same commands on a new server. IDs, URLs and times are masked. Needs
/usr/bin/etcd and /usr/bin/etcdctl of a version before 3.6, which still have the v2 API.
"""

import itertools
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path
from typing import NamedTuple, TypeAlias

import pytest

from pyetcd.ctl.main import run
from scripts.harness.processes import COMMAND, Member

ETCD = Path("/usr/bin/etcd")
ETCDCTL = Path("/usr/bin/etcdctl")
PYETCDCTL = [sys.executable, "-m", "pyetcd.ctl"]
SERVERS = {"pyetcd": COMMAND, "etcd": [str(ETCD), "--enable-v2"]}
COMMAND_SECONDS = 30


class Ended(NamedTuple):
    """Exit code and output of a command."""

    code: int
    out: str
    error: str


Program: TypeAlias = Callable[[list[str]], Ended]
Played: TypeAlias = list[tuple[str, int, str, str]]

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not (ETCD.exists() and ETCDCTL.exists()), reason="no etcd installed"),
]

KEYS = """
    ls
    set /a 1
    set /a 2 --swap-with-value 1
    set /a 3 --swap-with-value 1
    set /a 4 --swap-with-index 999
    get /a
    -o extended get /a
    -o json get /a
    -o json set /a 5 --ttl 100
    -o extended set /ttl x -ttl=100
    mk /a 1
    mk /new 1
    mk --in-order /queue job
    -o json mk --in-order /queue job
    update /new 2
    update /missing 2
    mkdir /d
    mkdir /d
    mkdir /d/e/f --ttl 100
    setdir /d2
    setdir /d2 --ttl 100
    updatedir /d2 --ttl 100
    updatedir /missing
    set /d/x y
    set /d 1
    set /a/below 1
    get /d
    get /missing
    get --quorum --sort /a
    -o json ls --sort /d
    ls --sort --recursive /
    ls --sort -p --recursive /
    ls /d/x
    ls /missing
    rm /d
    rmdir /d
    rm /d/x --with-value n
    rm /d/x --with-value y
    -o json rm /new
    -o extended rm /a --with-index 0
    rm /d --recursive
    rmdir /d2
    rm /
    set -- /dash -5
    get /dash
    set /unicode grün<&>
    -o json get unicode
    set
    get
    -o bogus get /dash
    watch
    exec-watch
    watch --after-index 4 /a
    -o json watch --recursive --after-index 4 /
    watch --after-index 10 /new
"""

MEMBERS = """
    member list
    member list x
    member add x
    member remove
    member remove 12
    member update zz
    cluster-health
    member update {id} http://127.0.0.1:1,http://127.0.0.1:2
    member update ffff http://127.0.0.1:1
    member list
"""

USERS = """
    user list
    role list
    user get nobody
    role get nobody
    user add root:pw
    user add u:pw
    role add r
    role add r
    role grant r --path /x/* --readwrite
    role grant r --path /y --read
    role get r
    role revoke r --path /x/* --write
    role get r
    user grant u --roles r
    user grant u --roles r
    user grant nobody --roles r
    user get u
    user revoke u --roles r
    user get u
    user list
    role list
    user remove nobody
    role remove nobody
    role grant r --path /x
    role grant r --read
    auth enable
    set /x/a 1
    -u root:pw set /x/a 1
    -u root:wrong set /x/a 1
    -u u:pw get /x/a
    -u root:pw role revoke guest --path /* --readwrite
    get /x/a
    user list
    -u root:pw user list
    -u root:pw user remove u
    -u root:pw role remove r
    -u root:pw auth disable
    auth disable
    user list
"""

WRONG = """
    --endpoints http://127.0.0.1:1 get a
    --no-sync --endpoints http://127.0.0.1:1 get a
    --endpoints http://127.0.0.1:1 member list
    --endpoints http://127.0.0.1:1 cluster-health
    --timeout 1x get a
    bogus
"""


@pytest.fixture(params=SERVERS)
def server(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Callable[[], Member]]:
    """Starts new servers: pyetcd in one run, and etcd in the other."""
    command = SERVERS[request.param]
    with ExitStack() as running:
        numbers = itertools.count()
        yield lambda: running.enter_context(started(tmp_path / str(next(numbers)), command))


@contextmanager
def started(directory: Path, command: list[str]) -> Iterator[Member]:
    """Start a member that is a cluster of its own."""
    directory.mkdir()
    member = Member("infra0", directory, command)
    member.flags += ["-initial-cluster", f"infra0={member.peer_url}"]
    try:
        member.start()
        member.wait_serving()
        yield member
    finally:
        member.close()


@pytest.fixture
def pyetcdctl(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> Iterator[Program]:
    """Runs pyetcdctl in this process, which is faster than fifty processes."""

    def command(arguments: list[str]) -> Ended:
        capsys.readouterr()
        code = run(arguments)
        out, error = capsys.readouterr()
        # etcdctl knows nothing of the v3 API, and does not warn of the role guest.
        lines = [line for line in error.splitlines(True) if not line.startswith("Warning: ")]
        return Ended(code, out, "".join(lines))

    with open(os.devnull) as nothing:
        monkeypatch.setattr("sys.stdin", nothing)
        yield command


def etcdctl(arguments: list[str]) -> Ended:
    ended = subprocess.run(
        [str(ETCDCTL), *arguments],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=COMMAND_SECONDS,
        env=environment(),
        check=False,
    )
    return Ended(ended.returncode, ended.stdout, ended.stderr)


@pytest.fixture(scope="module")
def etcdctl_output(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str, str], Played]:
    """Runs a script with etcdctl on a new server, once for all the tests that compare with it."""

    @cache
    def output(server: str, script: str) -> Played:
        with started(tmp_path_factory.mktemp("etcdctl") / server, SERVERS[server]) as member:
            played = play(etcdctl, member, script)
            assert ("Go Version" in member.log) == (server == "etcd"), "only etcd logs this"
        return played

    return output


@pytest.mark.parametrize("script", [KEYS, MEMBERS, USERS], ids=["keys", "members", "users"])
@pytest.mark.parametrize("name", SERVERS)
def test_pyetcdctl_prints_the_same_as_etcdctl(
    tmp_path: Path,
    pyetcdctl: Program,
    etcdctl_output: Callable[[str, str], Played],
    name: str,
    script: str,
) -> None:
    with started(tmp_path / name, SERVERS[name]) as member:
        ours = play(pyetcdctl, member, script)
    theirs = etcdctl_output(name, script)
    differing = [pair for pair in zip(ours, theirs, strict=True) if pair[0] != pair[1]]
    assert differing == []


@pytest.mark.parametrize("script", [KEYS, MEMBERS, USERS], ids=["keys", "members", "users"])
def test_etcdctl_prints_the_same_for_pyetcd_and_etcd(
    etcdctl_output: Callable[[str, str], Played], script: str
) -> None:
    ours, theirs = etcdctl_output("pyetcd", script), etcdctl_output("etcd", script)
    differing = [pair for pair in zip(ours, theirs, strict=True) if pair[0] != pair[1]]
    assert differing == []


def test_pyetcdctl_without_server_exits_like_etcdctl(pyetcdctl: Program) -> None:
    for line in lines(WRONG):
        assert pyetcdctl(line.split()).code == etcdctl(line.split()).code, line


def test_watch_prints_each_change_at_once_until_ctrl_c(server: Callable[[], Member]) -> None:
    member = server()
    arguments = ["--endpoints", member.client_url, "watch", "--forever", "--recursive", "/"]
    arguments += ["--after-index", str(member_index(member))]
    with subprocess.Popen(
        [*PYETCDCTL, *arguments], stdout=subprocess.PIPE, text=True, env=environment()
    ) as watching:
        assert watching.stdout is not None
        for number in range(3):
            member.request("PUT", f"/v2/keys/k{number}", form={"value": number})
            assert watching.stdout.readline() == f"[set] /k{number}\n"
            assert watching.stdout.readline() == f"{number}\n"
        watching.send_signal(signal.SIGINT)
        assert watching.wait(COMMAND_SECONDS) == 0


def member_index(member: Member) -> int:
    return int(member.request("GET", "/v2/keys/").headers["X-Etcd-Index"])


def play(program: Program, member: Member, script: str) -> Played:
    """Run the commands; return each one with its exit code, output and first line of errors."""
    member_id = member.request("GET", "/v2/members").json()["members"][0]["id"]
    played = []
    for line in lines(script):
        words = line.replace("{id}", member_id).split()
        ended = program(["--endpoints", member.client_url, *words])
        error = ended.error.splitlines()[0] if ended.error else ""
        out, error = (masked(text, member, member_id) for text in (ended.out, error))
        played.append((line, ended.code, out, error))
    return played


def masked(text: str, member: Member, member_id: str) -> str:
    """Replace everything that differs between two servers."""
    for secret, name in (
        (member_id, "ID"),
        (member.client_url, "CLIENT"),
        (member.peer_url, "PEER"),
    ):
        text = text.replace(secret, name)
    text = re.sub(r'"expiration":"[^"]*"', '"expiration":"TIME"', text)
    # A second may pass between two commands, and etcdctl 3.4 writes flags with two dashes.
    text = re.sub(r'(TTL: |"ttl":)(?:100|9\d)\b', r"\g<1>100", text)
    return re.sub(r"`--?|(?<= )--?(?=(read|write))", "-", text)


def environment() -> dict[str, str]:
    kept = {name: text for name, text in os.environ.items() if not name.startswith("ETCD")}
    return kept | {"ETCDCTL_API": "2"}


def lines(script: str) -> list[str]:
    return [line.strip() for line in script.splitlines() if line.strip()]
