"""etcdctl and pyetcdctl print the same, for clusters of pyetcd and of etcd.

These tests need several members, certificates or environment variables. The commands that need only
one member are in tests/pyetcd/ctl/test_side_by_side.py.
"""

import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

import pytest

from pyetcd.testing.certificates import Authority
from scripts.harness.processes import COMMAND, Cluster, wait_for

ETCD, ETCDCTL = shutil.which("etcd") or "", shutil.which("etcdctl") or ""
PROGRAMS = {"etcdctl": [ETCDCTL], "pyetcdctl": [sys.executable, "-m", "pyetcd.ctl"]}
SERVERS = {"pyetcd": COMMAND, "etcd": [ETCD, "--enable-v2", "--strict-reconfig-check=false"]}
SECONDS = 30

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not (ETCD and ETCDCTL), reason="no etcd installed"),
]


class Ended(NamedTuple):
    """The exit code and output of a command."""

    code: int
    out: str
    error: str


@pytest.fixture(params=["pyetcd", pytest.param("etcd", marks=pytest.mark.extended)])
def server(request: pytest.FixtureRequest) -> list[str]:
    """The program that runs the members."""
    return SERVERS[request.param]


def start(
    program: str, words: list[str], variables: Mapping[str, str] | None = None
) -> subprocess.Popen[str]:
    kept = {name: text for name, text in os.environ.items() if not name.startswith("ETCD")}
    return subprocess.Popen(
        [*PROGRAMS[program], *words],
        env=kept | {"ETCDCTL_API": "2"} | (variables or {}),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def run(
    program: str, words: str, variables: Mapping[str, str] | None = None, stdin: str = ""
) -> Ended:
    process = start(program, words.split(), variables)
    out, error = process.communicate(stdin, timeout=SECONDS)
    return Ended(process.returncode, out, error)


def same(words: str, variables: Mapping[str, str] | None = None, stdin: str = "") -> Ended:
    """Run both programs, and compare their exit codes and output."""
    theirs, ours = (run(program, words, variables, stdin) for program in PROGRAMS)
    assert (ours.code, ours.out) == (theirs.code, theirs.out), f"{words}: {ours} {theirs}"
    return ours


@pytest.mark.parametrize("program", PROGRAMS)
def test_member_is_added_updated_and_removed(
    tmp_path: Path, server: list[str], program: str
) -> None:
    with Cluster(tmp_path, command=server, size=3) as cluster:
        # Each command asks a random member, which responds with its local member list.
        cluster.wait_connected()
        at = f"--endpoints {cluster.members[0].client_url}"
        code, out, _ = run(program, f"{at} member add new http://127.0.0.1:1")
        match = re.fullmatch(
            r"Added member named new with ID ([0-9a-f]+) to cluster\n\n"
            r'ETCD_NAME="new"\nETCD_INITIAL_CLUSTER="(.*)"\nETCD_INITIAL_CLUSTER_STATE="existing"\n',
            out,
        )
        assert match, out
        assert code == 0
        added, initial = match.groups()
        assert "new=http://127.0.0.1:1" in initial.split(",")
        assert len(initial.split(",")) == 4
        cluster.wait_agreed()
        assert f"{added}[unstarted]: peerURLs=http://127.0.0.1:1\n" in same(f"{at} member list").out
        assert run(program, f"{at} member update {added} http://127.0.0.1:2") == (
            0,
            f"Updated member with ID {added} in cluster\n",
            "",
        )
        cluster.wait_agreed()
        assert f"{added}[unstarted]: peerURLs=http://127.0.0.1:2\n" in same(f"{at} member list").out
        removed = f"Removed member {added} from cluster\n"
        assert run(program, f"{at} member remove {added}") == (0, removed, "")
        cluster.wait_agreed()
        assert same(f"{at} member list").out.count("name=infra") == 3
        again = run(program, f"{at} member remove {added}")
        assert again.code == 1, again


def test_cluster_health_reports_stopped_members(tmp_path: Path, server: list[str]) -> None:
    with Cluster(tmp_path, command=server, size=3) as cluster:
        cluster.wait_agreed()
        at = "--timeout 2s --endpoints " + ",".join(member.client_url for member in cluster.members)
        assert same(f"{at} cluster-health").code == 0
        first, second = cluster.followers()
        second.kill()
        assert member_states(f"{at} cluster-health") == ["healthy", "healthy", "unreachable"]
        assert same(f"{at} get /none").code == 4
        first.kill()
        leader = cluster.answering()[0]
        wait_for(lambda: b"true" not in leader.request("GET", "/health").body, 30, "no quorum")
        assert member_states(f"{at} cluster-health") == ["unhealthy"] + 2 * ["unreachable"]
        assert run("pyetcdctl", f"{at} cluster-health").code == 5
        assert run("etcdctl", f"{at} cluster-health").code == 5


def member_states(words: str) -> list[str]:
    """Return the reported state of each member, without the last line, which differs."""
    theirs, ours = (run(program, words).out.splitlines()[:-1] for program in PROGRAMS)
    assert [re.sub(r' Get "[^"]*":', "", line) for line in theirs] == ours
    return sorted(line.split()[3].rstrip(":") for line in ours if line.startswith("member"))


@pytest.mark.parametrize("program", PROGRAMS)
def test_exec_watch_runs_a_program_for_each_event(
    tmp_path: Path, server: list[str], program: str
) -> None:
    script = (
        'echo "$ETCD_WATCH_ACTION $ETCD_WATCH_KEY $ETCD_WATCH_VALUE $ETCD_WATCH_MODIFIED_INDEX"'
    )
    with Cluster(tmp_path, command=server, size=1) as cluster:
        (member,) = cluster.members
        words = ["--endpoints", member.client_url, "exec-watch", "--recursive", "/w"]
        with start(program, [*words, "--", "sh", "-c", script]) as watching:
            assert watching.stdout is not None
            while not member.request("GET", "/v2/stats/store").json()["watchers"]:
                assert watching.poll() is None, "the command has ended"
            for number in range(2):
                index = member.put(f"w/{number}", f"v{number}").json()["node"]["modifiedIndex"]
                line = watching.stdout.readline()
                assert line == f"set /w/{number} v{number} {index}\n"
            watching.send_signal(signal.SIGINT)
            watching.communicate(timeout=SECONDS)


def test_certificates_come_from_flags_or_variables(tmp_path: Path, server: list[str]) -> None:
    authority = Authority(tmp_path)
    (cert, key), (client_cert, client_key) = authority.issue("member"), authority.issue("client")
    flags = ["-cert-file", cert, "-key-file", key, "-trusted-ca-file", authority.path]
    cluster = Cluster(tmp_path, command=server, size=1, flags=[*flags, "-client-cert-auth"])
    (member,) = cluster.members
    member.client_url = member.client_url.replace("http:", "https:")
    member.tls = ssl.create_default_context(cafile=authority.path)
    member.tls.load_cert_chain(client_cert, client_key)
    cluster._flag(cluster.members, state="new")
    with cluster:
        at = f"--endpoints {member.client_url}"
        shown = f"--cert-file {client_cert} --key-file {client_key}"
        assert same(f"{at} --ca-file {authority.path} {shown} set /a 1") == (0, "1\n", "")
        variables = {
            "ETCDCTL_ENDPOINTS": member.client_url,
            "ETCDCTL_CA_FILE": authority.path,
            "ETCDCTL_CERT_FILE": client_cert,
            "ETCDCTL_KEY_FILE": client_key,
        }
        assert same("get /a", variables) == (0, "1\n", "")
        health = same("cluster-health", variables)
        assert (health.code, health.out.splitlines()[-1]) == (0, "cluster is healthy")
        assert same(f"{at} {shown} get /a").code == 4
        for program in PROGRAMS:
            # The error depends on the moment at which the member closes the connection.
            assert run(program, f"{at} --ca-file {authority.path} get /a").code in (2, 4)
        assert same(f"{at} --ca-file {tmp_path / 'none.pem'} get /a").code == 1


def test_endpoints_and_users_come_from_flags_or_variables(
    tmp_path: Path, server: list[str]
) -> None:
    with Cluster(tmp_path, command=server, size=1) as cluster:
        url = cluster.members[0].client_url
        for flag in ("--endpoints", "--endpoint", "--peers", "-C"):
            assert same(f"{flag} {url} set /k {flag[-1]}").code == 0
        for variable in ("ETCDCTL_ENDPOINTS", "ETCDCTL_ENDPOINT", "ETCDCTL_PEERS"):
            assert same("get /k", {variable: url}) == (0, "C\n", "")
        assert same(f"--endpoints {url} set /in", stdin="of stdin\nof two lines").code == 0
        assert same(f"--endpoints {url} get /in").out.startswith("of stdin")
        at = {"ETCDCTL_ENDPOINTS": url}
        assert run("etcdctl", "user add root:pw", at).code == 0
        assert run("pyetcdctl", "auth enable", at).code == 0
        assert same("user list", at).code == 1
        assert same("user list", at | {"ETCDCTL_USERNAME": "root:pw"}) == (0, "root\n", "")
        # The flag has priority over the variable.
        wrong = at | {"ETCDCTL_USERNAME": "root:no"}
        assert same("-u root:pw user list", wrong) == (0, "root\n", "")


@pytest.mark.extended
def test_debug_prints_the_requests_as_curl_commands(tmp_path: Path, server: list[str]) -> None:
    with Cluster(tmp_path, command=server, size=1) as cluster:
        url = cluster.members[0].client_url
        for words in ("set /a 1", "get /a", "rm /a", "member list"):
            for sync in ("--no-sync ", ""):
                command = f"--debug {sync}--endpoints {url} {words}"
                theirs, ours = run("etcdctl", command), run("pyetcdctl", command)
                if words != "rm /a":  # the first program has removed the key
                    assert (ours.code, ours.out) == (theirs.code, theirs.out)
                assert curl_lines(ours.error) == curl_lines(theirs.error) != []


def curl_lines(error: str) -> list[str]:
    lines = [line for line in error.splitlines() if line.startswith("cURL")]
    # pyetcdctl also asks whether the v3 API has a missing key.
    return [line for line in lines if "/v3/kv/range" not in line]


@pytest.mark.parametrize("words", ["set /a 1", "member list"])
@pytest.mark.parametrize(
    "limits",
    [
        "--timeout 500ms --total-timeout 1h",
        "--timeout 1h --total-timeout 500ms",
        "--no-sync --timeout 500ms --total-timeout 1h",
    ],
)
def test_command_exits_after_its_timeout(limits: str, words: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        at = f"--endpoints http://127.0.0.1:{silent.getsockname()[1]}"
        # Raises TimeoutExpired if a program ignores its timeout.
        theirs, ours = (run(program, f"{limits} {at} {words}") for program in PROGRAMS)
    assert ours.code == theirs.code != 0, (ours, theirs)
