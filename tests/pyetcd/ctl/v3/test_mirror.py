"""The command mirror, between two servers in this process."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count, product
from random import Random
from unittest.mock import patch

import pytest

from pyetcd.client import Put
from pyetcd.client.errors import Refused
from pyetcd.ctl.main import run
from pyetcd.ctl.v3.connection import ClusterClient
from pyetcd.ctl.v3.mirror.changes import Progress
from pyetcd.testing import Server
from pyetcd.testing.certificates import Authority
from pyetcd.testing.gateway import call
from tests.pyetcd.ctl.commands import report_last_second_of_leases

KEY = "pyetcdctl/mirror/"
SECONDS = 30


@pytest.fixture
def source() -> Iterator[Server]:
    with Server() as server:
        yield server


@pytest.fixture
def destination() -> Iterator[Server]:
    # With 8 operations, a transaction can have 12 changes.
    with Server("--max-txn-ops=8") as server:
        yield server


@pytest.fixture
def mirror(source: Server, destination: Server, capfd: pytest.CaptureFixture[str]):
    """Return a function that runs `mirror --once`, and returns the exit code and the output."""

    def call(*flags: str) -> tuple[int, str]:
        capfd.readouterr()
        words = ["mirror", "--once", "--max-txn-ops=8", *flags, destination.url]
        return run(["--endpoints", source.url, *words]), "".join(capfd.readouterr())

    return call


def contents(server: Server, prefix: str = "") -> dict[str, bytes]:
    found = server.client.get_prefix(prefix).kvs
    return {kv.key: kv.value for kv in found if not kv.key.startswith(KEY)}


def fill(server: Server, *keys: str) -> None:
    for key in keys:
        server.client.put(key, key)


@pytest.mark.slow
def test_mirror_copies_all_keys_and_deletes_others(source, destination, mirror) -> None:
    expected = {f"k{number}": b"%d" % number for number in range(250)}
    expected |= {"\udcff\x00": bytes(range(256)), "empty": b""}
    puts = [Put(key, value) for key, value in expected.items()]
    for at in range(0, len(puts), 100):
        source.client.txn([], puts[at : at + 100])
    revision = source.client.get_prefix("").revision
    copied = f"copying revision {revision}\nthe destination has all keys of revision {revision}\n"
    assert mirror() == (0, copied)
    assert contents(destination) == expected
    source.client.delete_prefix("k1")
    source.client.put("empty", b"1")
    fill(destination, "other")
    assert mirror()[0] == 0
    assert contents(destination) == contents(source)


@pytest.mark.slow
@pytest.mark.parametrize("other_mirrors", [0, 4])
def test_mirror_replaces_existing_keys_only_on_request(
    source, destination, mirror, monkeypatch, other_mirrors
) -> None:
    monkeypatch.setattr("pyetcd.ctl.v3.mirror.mirror._PAGE_KEYS", 2)
    fill(source, "a")
    for key, value in product(("\0", "a", "pyetcdctl/x", f"z/{KEY}"), ("", "a")):
        destination.client.delete_prefix("")
        fill(destination, *(f"{KEY}{number}" for number in range(other_mirrors)))
        revision = destination.client.put(key, value)
        code, out = mirror()
        assert (code, "the destination has other keys; pass --overwrite" in out) == (1, True)
        assert revision_of(destination) == revision
        assert mirror("--overwrite")[0] == 0
        assert contents(destination) == {"a": b"a"}
        assert destination.client.count_prefix(KEY) == other_mirrors + 1


@pytest.mark.slow
def test_empty_endpoints_do_not_mean_the_local_cluster(source, destination, monkeypatch) -> None:
    monkeypatch.setattr("pyetcd.ctl.v3.connection.DEFAULT_ENDPOINTS", (destination.url,))
    fill(destination, "a")
    for empty in ("", " ", ","):
        assert run(["--endpoints", source.url, "mirror", "--once", "--overwrite", empty]) != 0
        assert run(["--endpoints", empty, "del", "a"]) != 0
    assert contents(destination) == {"a": b"a"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("flags", "expected"),
    [
        (["--prefix=a/"], {"a/1", "other"}),
        (["--prefix=a/", "--dest-prefix=c/"], {"c/1", "other"}),
        (["--prefix=a/", "--no-dest-prefix", "--overwrite"], {"1"}),
        (["--dest-prefix=c/"], {"c/a/1", "c/b", "other"}),
    ],
)
def test_mirror_translates_prefixes(source, destination, mirror, flags, expected) -> None:
    fill(source, "a/1", "b")
    fill(destination, "other")
    assert mirror(*flags)[0] == 0
    assert contents(destination).keys() == expected


@pytest.mark.slow
def test_copy_is_exact_wherever_the_pages_end(source, destination, mirror, monkeypatch) -> None:
    monkeypatch.setattr("pyetcd.ctl.v3.mirror.mirror._PAGE_KEYS", 2)
    random, names = Random(1), ["", "a", "a\0", "aa", "b", "c", "\udcff"]
    fill(destination, "p", "p0")
    for _ in range(20):
        for server in (source, destination):
            server.client.delete_prefix("p/")
            chosen = random.sample(names, random.randint(0, len(names)))
            server.client.txn([], [Put(f"p/{name}", random.choice(["", "x"])) for name in chosen])
        assert mirror("--prefix=p/", "--overwrite")[0] == 0
        assert contents(destination) == contents(source) | {"p": b"p", "p0": b"p0"}


@pytest.mark.slow
def test_progress_of_another_source_is_no_permission_to_overwrite(source, destination, mirror):
    fill(source, "a/1", "a/b/2")
    assert mirror("--prefix=a/", "--dest-prefix=c/")[0] == 0
    copied = contents(destination)
    for prefix in ("", "a", "a/b/", "b/"):
        assert "pass --overwrite" in mirror(f"--prefix={prefix}", "--dest-prefix=c/")[1]
    progress = json.loads(destination.client.get_value(f"{KEY}c/"))
    destination.client.put(f"{KEY}c/", json.dumps(progress | {"source": "1"}))
    assert "pass --overwrite" in mirror("--prefix=a/", "--dest-prefix=c/")[1]
    assert contents(destination) == copied


@contextmanager
def running(source: Server, destination: Server, *flags: str) -> Iterator[subprocess.Popen[str]]:
    """Run a mirror in another process, and kill it."""
    command = [sys.executable, "-m", "pyetcd.ctl", "--endpoints", source.url, "mirror"]
    command += ["--max-txn-ops=8", *flags, destination.url]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def following(source: Server, destination: Server, *flags: str) -> Iterator[subprocess.Popen[str]]:
    """Run a mirror until it follows the changes."""
    with running(source, destination, *flags) as process:
        assert process.stdout is not None
        for line in process.stdout:
            if line.startswith(("the destination has all", "following")):
                break
        yield process


@pytest.mark.slow
def test_changes_of_a_transaction_stay_together(source, destination) -> None:
    fill(source, "old")
    with (
        following(source, destination),
        destination.client.watch_prefix("", start_revision=1) as events,
    ):
        source.client.txn([], [Put(f"a{number}", "") for number in range(12)])
        source.client.delete_prefix("a")
        fill(source, "end")
        seen: dict[int, list[str]] = {}
        while not seen or "end" not in [*seen.values()][-1]:
            event = next(events)
            if not event.kv.key.startswith(KEY):
                change = ("-" if event.is_deletion else "") + event.kv.key
                seen.setdefault(event.kv.mod_revision, []).append(change)
    names = [f"a{number}" for number in range(12)]
    assert [sorted(values) for values in seen.values()] == [
        ["old"],
        sorted(names),
        sorted(f"-{name}" for name in names),
        ["end"],
    ]


def wait_for_end(mirror: subprocess.Popen[str]) -> str:
    """Return the output of a mirror that must fail."""
    out, _ = mirror.communicate(timeout=SECONDS)
    assert mirror.returncode == 1
    return out


def wait_for_key(server: Server, key: str) -> None:
    with server.client.watch(key, start_revision=1) as events:
        next(events)


@pytest.mark.slow
def test_running_mirror_leaves_out_locks(source, destination) -> None:
    with following(source, destination):
        with source.client.lock("job"):
            fill(source, "held")
            wait_for_key(destination, "held")
            assert contents(destination, "job/") == {}
        fill(source, "released")
        wait_for_key(destination, "released")
        assert contents(destination, "job/") == {}


@pytest.mark.slow
def test_deletion_of_many_keys_keeps_the_others(source, destination) -> None:
    """More deletions than a transaction can have become a few ranges."""
    with following(source, destination):
        fill(source, "m")
        with source.client.lease() as lease:
            for key in "abcdefghijklnopqrstuvwxyz":
                source.client.put(key, key, lease=lease)
        fill(source, "end")
        wait_for_key(destination, "end")
        assert contents(destination) == {"m": b"m", "end": b"end"}


@pytest.mark.slow
def test_mirror_exits_if_a_revision_has_too_many_changes(source, destination) -> None:
    with following(source, destination) as process:
        with source.client.lease() as lease:
            for number in range(13):
                source.client.put(f"a{number:02}", "", lease=lease)
                fill(source, f"a{number:02}+")
        assert "changes 13 keys, which are too many for one transaction" in wait_for_end(process)
    assert len(contents(destination)) == 26


@pytest.mark.slow
def test_killed_copy_resumes_at_its_revision(source, destination) -> None:
    names = [f"k{number:04}" for number in range(3000)]
    for at in range(0, len(names), 100):
        source.client.txn([], [Put(name, name) for name in names[at : at + 100]])
    revision = revision_of(source)
    # Without a response to this write, the mirror cannot finish the copy before it is killed.
    destination.disturb_next_write("late", key="k0200", delay_seconds=3600)
    with running(source, destination, "--command-timeout=0"):
        wait_for_key(destination, "k0200")
    source.client.delete("k0100")
    fill(source, "new")
    with running(source, destination) as process:
        assert process.stdout is not None
        assert next(process.stdout) == f"copying revision {revision}\n"
        wait_for_key(destination, "new")
    assert contents(destination) == contents(source)


@pytest.mark.slow
def test_mirror_resumes_where_it_was_killed(source, destination) -> None:
    fill(source, "a", "b")
    with following(source, destination):
        fill(source, "c")
        wait_for_key(destination, "c")
    source.client.delete("a")
    source.client.put("b", "2")
    fill(source, "d")
    with destination.client.watch_prefix("") as events, following(source, destination):
        seen = [event for event in (next(events) for _ in range(4)) if event.kv.key != KEY]
    assert [(event.kv.key, event.kv.value) for event in seen] == [
        ("a", b""),
        ("b", b"2"),
        ("d", b"d"),
    ]


@pytest.mark.slow
def test_mirror_waits_for_a_stopped_cluster(source, destination) -> None:
    with following(source, destination) as process:
        destination.kill()
        fill(source, "a")
        assert process.stdout is not None
        assert next(process.stdout).endswith("; trying again\n")
        destination.start()
        assert next(process.stdout) == "following the changes since revision 1\n"
        wait_for_key(destination, "a")
        source.kill()
        assert next(process.stdout).endswith("; trying again\n")
        source.start()
        fill(source, "b")
        wait_for_key(destination, "b")


@pytest.mark.slow
def test_mirror_logs_in_to_both_clusters(source, destination) -> None:
    destination.enable_auth("1")
    source.enable_auth("2")
    admin = ["--endpoints", source.url, "--user=root:2"]
    permission = ["r", "", "--prefix"]
    for command in (
        ["role", "add", "r"],
        ["role", "grant-permission", "r", "read", *permission[1:]],
        ["user", "add", "u:3"],
        ["user", "grant-role", "u", "r"],
    ):
        assert run([*admin, *command]) == 0
    with following(source, destination, "--user=u:3", "--dest-user=root:1") as process:
        fill(source, "a")
        wait_for_key(destination, "a")
        assert run([*admin, "role", "revoke-permission", *permission]) == 0
        fill(source, "b")
        assert "permission denied" in wait_for_end(process)


@pytest.mark.slow
def test_source_user_needs_only_the_mirrored_prefix(source, destination, mirror) -> None:
    fill(source, "app/a")
    source.enable_auth("2")
    for command in (
        "role add r",
        "role grant-permission r read app/ --prefix",
        "user add u:3",
        "user grant-role u r",
    ):
        assert run(["--endpoints", source.url, "--user=root:2", *command.split()]) == 0
    assert mirror("--user=u:3") == (1, "Error: etcdserver: permission denied\n")
    code, out = mirror("--user=u:3", "--prefix=app/")
    assert (code, out.count(f"Warning: the user may not read {KEY} on the source")) == (0, 1)
    assert contents(destination) == {"app/a": b"app/a"}
    assert "Warning" not in mirror("--user=root:2", "--prefix=app/")[1]


@pytest.mark.slow
@pytest.mark.parametrize("login", ["", "--dest-user=root:1", "--dest-auth-jwt-token={}"])
def test_token_is_sent_only_to_the_source(source, destination, login) -> None:
    source.enable_auth("2")
    destination.enable_auth("1")
    token = call(source.url, "auth/authenticate", name="root", password="2")["token"]
    own_token = call(destination.url, "auth/authenticate", name="root", password="1")["token"]
    clients = []

    def record(self, *args, **options):
        init(self, *args, **options)
        clients.append(self)

    init = ClusterClient.__init__
    with patch.object(ClusterClient, "__init__", record):
        words = ["--auth-jwt-token", token, "mirror", "--once", "--max-txn-ops=8"]
        words += login.format(own_token).split()
        code = run(["--endpoints", source.url, *words, destination.url])
    assert (code == 0) == bool(login)
    assert [client.endpoints.authorization == token for client in clients] == [True, False]


@pytest.mark.slow
def test_token_is_also_used_if_the_destination_is_the_source(source, tmp_path) -> None:
    fill(source, "a/x")
    source.enable_auth("2")
    token = call(source.url, "auth/authenticate", name="root", password="2")["token"]
    cert, key = Authority(tmp_path).issue("client")
    words = ["--auth-jwt-token", token, "mirror", "--once", "--prefix=a/", "--dest-prefix=b/"]
    words += [f"--dest-cert={cert}", f"--dest-key={key}", source.url]
    assert run(["--endpoints", source.url, *words]) == 0
    assert contents(source, "b/") == {"b/x": b"a/x"}


@pytest.mark.slow
def test_refused_login_names_the_destination(destination, mirror) -> None:
    destination.enable_auth("1")
    hint = "this error comes from the destination; check --dest-user or --dest-auth-jwt-token\n"
    assert mirror() == (1, f"Error: etcdserver: user name is empty\n{hint}")
    code, out = mirror("--dest-user=root:2")
    assert (code, out.endswith(hint)) == (2, True)


@pytest.mark.slow
def test_destination_with_a_path_gets_no_advice_about_logins(etcd: Server, capsys) -> None:
    assert run(["--endpoints", etcd.url, "mirror", "--once", f"{etcd.url}/ui/"]) == 1
    ending = f"try {etcd.url}\nthis error comes from the destination\n"
    assert capsys.readouterr().err.endswith(ending)


def compact(server: Server) -> None:
    assert run(["--endpoints", server.url, "compaction", str(revision_of(server))]) == 0


def revision_of(server: Server) -> int:
    return server.client.get_prefix("").revision


@pytest.mark.slow
def test_mirror_compares_all_keys_after_a_compaction(source, destination) -> None:
    fill(source, "a", "b")
    with following(source, destination):
        pass
    source.client.delete("a")
    fill(source, "c")
    compact(source)
    with following(source, destination) as process:
        assert process.stdout is not None
        assert next(process.stdout).endswith("compacted the next revision: comparing all keys\n")
        assert next(process.stdout).startswith("the destination has all")
        assert contents(destination) == {"b": b"b", "c": b"c"}


@pytest.mark.slow
def test_mirror_is_rejected_if_another_one_copies_its_output_back(source, destination, mirror):
    own_id = int(call(destination.url, "maintenance/status")["header"]["cluster_id"])
    source.client.put(f"{KEY}0", Progress(1, b"", 1).encode())
    names = "", "{}", "{}/", "{}/sub/", "{}0"
    for cluster_id, read, written in (*product([own_id], names, names), (1, "", "")):
        key, before = KEY + written.format("s"), revision_of(destination)
        source.client.put(key, Progress(cluster_id, read.format("d").encode(), 1).encode())
        code, out = mirror("--prefix=s/", "--dest-prefix=d/", "--overwrite")
        is_cycle = cluster_id == own_id and "{}0" not in (read, written)
        assert code == ("or a copy of it" in out) == is_cycle, (read, written)
        assert (revision_of(destination) == before) == is_cycle
        source.client.delete(key)


@pytest.mark.slow
def test_mirror_into_its_own_source_needs_another_prefix(source, capfd) -> None:
    fill(source, "a/1")
    command = ["--endpoints", source.url, "mirror", "--once", "--prefix=a/", source.url]
    assert run([*command, "--dest-prefix=b/"]) == 0
    for flag in ("--dest-prefix=a/copy/", "--dest-prefix=a", "--no-dest-prefix"):
        assert run([*command, "--overwrite", flag]) == 1
        assert "the source is the destination; to copy keys within" in capfd.readouterr().err
    assert contents(source).keys() == {"a/1", "b/1"}


@pytest.mark.slow
@pytest.mark.parametrize("keys", [[], ["a"]])
@pytest.mark.parametrize("flags", [[], ["--overwrite"]])
def test_mirror_refuses_its_own_source_without_a_write(source, capfd, keys, flags) -> None:
    fill(source, *keys)
    revision = revision_of(source)
    assert run(["--endpoints", source.url, "mirror", *flags, source.url]) == 1
    assert "the source is the destination; to copy keys within" in capfd.readouterr().err
    assert revision_of(source) == revision
    assert run(["--endpoints", source.url, "lease", "list"]) == 0
    assert capfd.readouterr().out == "found 0 leases\n"


@pytest.mark.slow
def test_own_source_is_recognized_in_the_last_second_of_the_probe(etcd, monkeypatch) -> None:
    report_last_second_of_leases(monkeypatch)
    assert run(["--endpoints", etcd.url, "mirror", "--once", etcd.url]) == 1
    assert etcd.client.count_prefix("") == 0


@pytest.mark.slow
@pytest.mark.parametrize("obstacle", ["other keys", "own source", "cycle"])
def test_failed_request_never_skips_a_check(etcd, monkeypatch, obstacle) -> None:
    async def fail_once(*arguments, **options):
        if next(positions) == position:
            raise Refused(429, "etcdserver: too many requests")
        return await send(*arguments, **options)

    own_id = int(call(etcd.url, "maintenance/status")["header"]["cluster_id"])
    key = {"other keys": "b/1", "own source": "a/1", "cycle": f"{KEY}a/"}[obstacle]
    send, revision = ClusterClient.call, etcd.client.put(key, Progress(own_id, b"b/", 1).encode())
    flags = ["--prefix=a/", "--dest-prefix", "a/b/" if obstacle == "own source" else "b/"]
    monkeypatch.setattr("pyetcd.ctl.v3.mirror.mirror._RETRY_SECONDS", 0)
    monkeypatch.setattr(ClusterClient, "call", fail_once)
    for position in range(5):
        positions = count()
        assert run(["--endpoints", etcd.url, "mirror", "--once", *flags, etcd.url]) == 1
        assert revision_of(etcd) == revision, position


@pytest.mark.slow
def test_invalid_progress_value_is_reported(source, destination, mirror) -> None:
    destination.client.put(KEY, "x")
    assert mirror() == (1, f"Error: {KEY} is not a valid progress record; delete this key\n")


@pytest.mark.slow
def test_refused_change_is_reported_with_its_revision(source, capfd) -> None:
    source.client.put("a", bytes(2000))
    with Server("--max-request-bytes=1000") as small:
        assert run(["--endpoints", source.url, "mirror", "--once", small.url]) == 1
    assert (
        "Error: the destination refuses the changes of revision 2: etcds" in capfd.readouterr().err
    )


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("args", "message"),
    [
        ([], "make-mirror takes one destination argument"),
        (["a", "b"], "make-mirror takes one destination argument"),
        (["--dest-prefix=a", "--no-dest-prefix", "x"], "cannot be set at the same time"),
        (["--max-txn-ops=1", "x"], "--max-txn-ops must be at least 2"),
    ],
)
def test_invalid_arguments_are_explained(args, message, capfd) -> None:
    for name in ("mirror", "make-mirror"):
        assert run([name, *args]) == 128
        assert message in capfd.readouterr().err
