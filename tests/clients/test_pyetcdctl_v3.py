"""etcdctl 3.5 prints the same for pyetcd as for etcd 3.5, and pyetcdctl the same as etcdctl.

Each program executes the same commands on a new server. IDs, URLs and times are masked. The lines
that etcdctl 3.6 prints differently are in tests/pyetcd/ctl/v3/etcdctl-3.6.txt.
"""

import json
import os
import re
import shlex
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import TypeAlias

import pytest

from pyetcd.ctl.main import run
from pyetcd.testing import Server
from scripts.harness.processes import wait_for
from scripts.harness.real_etcd import ETCD, ETCDCTL, ETCDUTL, needs_etcd

SECONDS = 50
# Those of etcdctl are too short for a busy machine.
TIMEOUTS = [f"--dial-timeout={SECONDS}s", f"--command-timeout={SECONDS}s"]

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(300),
    needs_etcd,
]

KEYS = r"""
    put a 1
    put a 2 --prev-kv -w json
    put a --ignore-value --prev-kv -w fields
    put a 2 --lease=xyz
    put a 2 --lease=7b
    put b x --ignore-lease
    put
    get
    get a
    get a --hex
    get a -w json
    get a -w fields
    get a -w table
    get a b --prefix
    get a b
    get a --prefix --from-key
    get a --order=X
    get a --sort-by=X
    get a --consistency=x
    get a --count-only
    get a --rev=99
    get a --keys-only
    put "a\"b" "\\ é"
    get "" --prefix --sort-by=VALUE --order=DESCEND --print-value-only
    get a --from-key --count-only -w fields
    get a --from-key --limit=1
    watch a --rev=2 --prev-kv -- sh -c 'echo $ETCD_WATCH_KEY $ETCD_WATCH_EVENT_TYPE; false'
    watch a --rev=2 -w json -- false
    watch a --rev=2 -w fields --prev-kv -- false
    del a --prev-kv -w fields
    del a
    put b 1
    put c 1
    del "" --from-key
    del
    compaction x
    compaction 2
    compaction 2
    get a --rev=1
    watch a --rev=1
    lease grant 100x
    lease grant 600
    lease grant 600 -w json
    lease grant 600 -w fields
    lease list
    lease list -w json
    lease revoke 7b
    lease timetolive 7b
    lease timetolive 7b -w json
    lease timetolive zz
    lease keep-alive 7b --once
    lock l -- sh -c 'test -n "$ETCD_LOCK_KEY"; exit 3'
"""

TXN = r"""
    put k 1
    txn <<< value("k") = "1"\n\nput k 3\nget k\ndel z --prev-kv\n\nput k 1\n\n
    txn -w json <<< mod("k") > "1"\nversion("k") < "9"\n\nput k "a b"\nget k\n\nput k 1\n\n
    txn -w fields <<< create("k") != "0"\n\nget k\n\n\n
    txn -i <<< value("k") = "3"\n\nget k\n\nget k\n\n
    txn <<< foo\n\n
    txn <<< what("k") = "3"\n\n
    txn <<< mod("k") = "x"\n\n
    txn <<< \nfoo k\n\n
    txn <<< \nput k\n\n
    txn <<< \nput k 1\nput k 2\n\n\n
    txn x
"""

CLUSTER = """
    member list
    member list -w json
    member add
    member add x
    member remove zz
    member remove 12
    member promote 12
    member update 12
    endpoint health
    endpoint health -w fields
    alarm list
    alarm disarm
    move-leader
    move-leader zz
    move-leader 12
    elect
    lock
    watch
"""

AUTH = r"""
    auth status
    auth enable
    user add root:pw
    user add u --new-user-password=pw
    user add v --no-password
    user add u:pw
    user add w --interactive=false <<< pw\n
    user passwd w --interactive=false <<< pw2\n
    user list -w json
    role add r
    role add r
    role grant-permission r read a
    role grant-permission r foo a
    role grant-permission r write a b
    role grant-permission r readwrite p --prefix
    role grant-permission r readwrite q --from-key
    role get r
    role get r -w fields
    role revoke-permission r a
    role revoke-permission r a b
    role revoke-permission r zz
    user grant-role u r
    user get u
    user get u --detail
    auth enable
    get p
    --user=u:no get p
    --user=u --password=pw put p1 v
    --user=u:pw put a v
    --user=root:pw user revoke-role u r
    --user=root:pw role list
    --user=root:pw role delete r
    --user=root:pw user delete u
    --user=root:pw auth disable
"""


@pytest.fixture(autouse=True)
def no_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    """Remove the settings of pyetcdctl from the environment."""
    for name in os.environ:
        if name.startswith("ETCDCTL_"):
            monkeypatch.delenv(name)


Ended: TypeAlias = tuple[int, str, str]


def etcdctl(server: Server, words: str, typed: str) -> Ended:
    """Return the exit code and the masked output of etcdctl."""
    command = [ETCDCTL, "--endpoints", server.url, *TIMEOUTS, *shlex.split(words)]
    ended = subprocess.run(
        command, input=typed, capture_output=True, text=True, timeout=SECONDS, check=False
    )
    return ended.returncode, masked(ended.stdout), masked(ended.stderr)


# Members of etcd have other URLs and versions.
@pytest.mark.parametrize(
    ("script", "command"),
    [(KEYS, str(ETCD)), (TXN, str(ETCD)), (AUTH, str(ETCD)), (CLUSTER, None)],
    ids=["keys", "txn", "auth", "cluster"],
)
def test_pyetcdctl_prints_the_same_as_etcdctl(
    script: str,
    command: str | None,
    capfd: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with Server(command=command) as expected, Server() as first, Server() as second:
        for line in script.strip().splitlines():
            words, _, text = line.strip().partition(" <<< ")
            typed = text.replace("\\n", "\n")
            theirs = etcdctl(expected, words, typed)
            assert etcdctl(first, words, typed) == theirs, line
            capfd.readouterr()
            with tempfile.TemporaryFile("w+") as stdin:
                stdin.write(typed)
                stdin.seek(0)
                monkeypatch.setattr("sys.stdin", stdin)
                code = run(["--endpoints", second.url, *TIMEOUTS, *shlex.split(words)])
            out, err = capfd.readouterr()
            # The next lines of an error are advice.
            ours = code, masked(out), masked(err).partition("\n")[0]
            assert ours == (*theirs[:2], theirs[2].partition("\n")[0]), line


def test_snapshot_status_hash_matches_etcdutl(
    etcd: Server, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    path = str(tmp_path / "snapshot")
    etcd.client.put("a", "1")
    etcd.client.put("b", "1")
    etcd.client.delete("a")
    subprocess.run([ETCDCTL, "--endpoints", etcd.url, "snapshot", "save", path], check=True)
    command = ["snapshot", "status", path, "-w", "json"]
    theirs = json.loads(subprocess.check_output([ETCDUTL, *command]))
    capfd.readouterr()
    assert run(command) == 0
    # Before release 3.6, etcdutl counts the entries of all tables, and has no version.
    expected = {**theirs, "totalKey": 1, "version": "3.6.0"}
    assert json.loads(capfd.readouterr().out) == expected


def test_elect_revokes_its_lease_after_ctrl_c(etcd: Server) -> None:
    command = [sys.executable, "-m", "pyetcd.ctl", "--endpoints", etcd.url, "elect", "job", "me"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as leading:
        assert leading.stdout is not None
        key = leading.stdout.readline().strip()
        assert leading.stdout.readline() == "me\n"
        assert etcd.client.get(key) is not None
        leading.send_signal(signal.SIGINT)
        assert leading.wait(SECONDS) == 0
    assert etcd.client.get(key) is None


def test_lease_is_kept_while_its_server_restarts(etcd_factory: Callable[[], Server]) -> None:
    etcd = etcd_factory()
    with etcd.client.lease(9) as lease:
        command = [sys.executable, "-m", "pyetcd.ctl", "--endpoints", etcd.url, "lease"]
        command += ["keep-alive", f"{lease.id:x}"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as keeping:
            assert keeping.stdout is not None
            first = keeping.stdout.readline()
            etcd.kill()
            etcd.start()
            second = keeping.stdout.readline()
            keeping.kill()
    for line in first, second:
        assert re.fullmatch(rf"lease {lease.id:016x} keepalived with TTL\([1-9]\)\n", line)


@pytest.mark.parametrize("words", ["lock job", "lock job echo held", "elect job me"])
def test_interrupted_wait_for_a_lock_is_an_error(etcd: Server, words: str) -> None:
    """Otherwise a script would go on without the lock."""
    command = [sys.executable, "-m", "pyetcd.ctl", "--endpoints", etcd.url, *words.split()]
    with (
        etcd.client.lock("job"),
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as waiting,
    ):
        wait_for(lambda: len(etcd.client.get_prefix("job/").kvs) == 2, SECONDS, "both candidates")
        waiting.send_signal(signal.SIGTERM)
        assert waiting.communicate(timeout=SECONDS) == (b"", b"Error: context canceled\n")
    assert waiting.returncode == 1


def test_dial_timeout_limits_the_wait_for_a_connection(capfd: pytest.CaptureFixture[str]) -> None:
    with socket.create_server(("127.0.0.1", 0), backlog=0) as server:
        address = server.getsockname()
        # The kernel ignores further connections while this one waits to be accepted.
        with socket.create_connection(address):
            url = f"http://127.0.0.1:{address[1]}"
            code = run(
                ["--endpoints", url, "--dial-timeout=50ms", "--command-timeout=0", "get", "k"]
            )
    assert (code, f"{url} exceeded header timeout" in capfd.readouterr().err) == (1, True)


def test_undelete_sets_the_last_value_in_the_history(
    etcd: Server, capfd: pytest.CaptureFixture[str]
) -> None:
    def ctl(words: str) -> tuple[int, str]:
        code = run(["--endpoints", etcd.url, *shlex.split(words)])
        # Without the time of a change, which stands between two spaces on each side
        return code, re.sub(r"  .*?  ", " ", "".join(capfd.readouterr()))

    assert ctl("history k") == (0, "")
    assert ctl("undelete k") == (1, "Error: the cluster has kept no value of k\n")
    for words in ("put k 1", "put k 2", "del k", "put other x"):
        assert ctl(words)[0] == 0
    assert ctl("history k") == (0, "2 PUT 1\n3 PUT 2\n4 DELETE\n")
    assert ctl("undelete k") == (0, "OK\n")
    assert ctl("undelete k") == (1, "Error: k exists; see its older values with: history k\n")
    assert ctl("compaction 3")[0] == 0
    assert ctl("history k") == (0, "3 PUT 2\n4 DELETE\n6 PUT 2\n")
    assert ctl("history")[0] == 128


def masked(text: str) -> str:
    """Return the output without log lines, and without values that differ between servers."""
    lines = [line for line in text.splitlines() if not line.startswith('{"level"')]
    text = re.sub(r"127\.0\.0\.1:\d+", "HOST", "\n".join(lines))
    text = re.sub(r"\b(\d{15,20}|[0-9a-f]{14,16})\b", "ID", text)
    # In the order of the members' IDs, which depend on the time
    text = re.sub(r'(?<=CLUSTER=")[^"]+', lambda match: ",".join(sorted(match[0].split(","))), text)
    return re.sub(r"[\d.]+(ms|µs|s)\b", "TIME", text)
