"""The commands cp, mv, export and import."""

import errno
import json
import os
import re
import resource
import shlex
import signal
from collections.abc import Callable
from itertools import combinations, product
from pathlib import Path
from typing import TypeAlias

import pytest

from pyetcd.client import Client, Put
from pyetcd.client.errors import Refused, Unavailable
from pyetcd.ctl.main import run
from pyetcd.ctl.v3 import copies
from pyetcd.ctl.v3.connection import ClusterClient
from pyetcd.testing import Server, gateway
from tests.pyetcd.ctl.commands import report_last_second_of_leases
from tests.support.platforms import needs_linux
from tests.ui.keys import encode

# Runs a command line -> exit code, output
Ctl: TypeAlias = Callable[..., tuple[int, str]]

VALUES = {
    "/app/blank ends": b"a \nb",
    "/app/empty": b"",
    "/app/lines": b"  two\n\n blanks: |\n",
    "/app/more": b"a\nb\n\n",
    "/app/none": b"a\nb",
    "/app/number": b"0123",
    "/app/odd # 'name': \"x\"": '\x85\u2028"\\\r\n\t:ü😀'.encode(),
    "/app/word": b"true",
    "/app/\udc80name": b"it",
    "/app/zbytes": b"\x80\x00",
}


@pytest.fixture
def ctl(etcd: Server, capfd: pytest.CaptureFixture[str]) -> Ctl:
    def command(*args: str) -> tuple[int, str]:
        capfd.readouterr()
        code = run(["--endpoints", etcd.url, *args])
        out, err = capfd.readouterr()
        # The summary and the undo command have tests of their own.
        return code, out + re.sub(r"(?m)^(in total,|to undo this:) .*\n", "", err)

    return command


def values(client: Client, prefix: str = "") -> dict[str, bytes]:
    return {kv.key: kv.value for kv in client.get_prefix(prefix).kvs}


def test_key_is_copied_and_renamed(etcd: Server, ctl: Ctl) -> None:
    etcd.client.put("a", "1")
    assert ctl("cp", "a", "b") == (0, "copied 1 key\n")
    assert ctl("mv", "a", "c") == (0, "moved 1 key\n")
    assert values(etcd.client) == {"b": b"1", "c": b"1"}
    assert ctl("mv", "b", "c") == (
        1,
        'Error: "c" exists already\nto replace existing keys, add --overwrite\n',
    )
    assert ctl("mv", "b", "c", "--overwrite") == (0, "moved 1 key\n")
    assert values(etcd.client) == {"c": b"1"}


@pytest.mark.slow
@pytest.mark.every_build
def test_folder_with_many_keys_is_moved_in_one_change(etcd: Server, ctl: Ctl) -> None:
    for number in range(300):
        last = etcd.client.put(f"old/{number}", str(number))
    before = values(etcd.client)
    assert ctl("mv", "--prefix", "old/", "new/") == (0, "moved 300 keys\n")
    listing = etcd.client.get_prefix("")
    assert {kv.mod_revision for kv in listing.kvs} == {last + 1}
    assert {kv.key: kv.value for kv in listing.kvs} == {
        key.replace("old", "new"): value for key, value in before.items()
    }


def delete_after_read(monkeypatch: pytest.MonkeyPatch, client: Client, key: str) -> None:
    """Delete a key after mv has read it, and before mv writes."""
    apply = copies.apply

    async def apply_late(*arguments) -> None:
        client.delete(key)
        await apply(*arguments)

    monkeypatch.setattr(copies, "apply", apply_late)


@pytest.mark.parametrize(
    ("count", "line"), [(1, "a/0 b"), (3, "--prefix a/ b/"), (126, "--prefix a/ b/")]
)
def test_move_does_not_resurrect_a_deleted_key(
    etcd, ctl, monkeypatch, count: int, line: str
) -> None:
    etcd.client.txn([], [Put(f"a/{number}", "") for number in range(count)])
    delete_after_read(monkeypatch, etcd.client, f"a/{count // 2}")
    code, output = ctl("mv", *line.split())
    assert (code, "another client has changed the keys" in output) == (1, True)
    assert (etcd.client.count_prefix("a/"), etcd.client.count_prefix("b")) == (count - 1, 0)


def test_large_move_reports_a_resurrected_key_and_can_be_undone(etcd, capfd, monkeypatch) -> None:
    etcd.client.txn([], [Put(f"a/{number}", "") for number in range(127)])
    delete_after_read(monkeypatch, etcd.client, "a/7")
    assert run(["--endpoints", etcd.url, "mv", "--prefix", "a/", "b/"]) == 1
    errors = capfd.readouterr().err
    assert "another client deleted 1 key" in errors
    assert run(shlex.split(re.findall("to undo this: pyetcdctl (.*)", errors)[0])) == 0
    assert {*values(etcd.client)} == {f"a/{number}" for number in range(127) if number != 7}


@pytest.mark.parametrize("name", ["a", "z"], ids=["onto the first key", "onto the last key"])
def test_folder_can_be_copied_but_not_moved_onto_its_own_keys(
    etcd: Server, ctl: Ctl, name: str
) -> None:
    outer, inner = f"app/m/{name}", f"app/m/m/{name}"
    etcd.client.txn([], [Put(outer, "outer"), Put(inner, "inner")])
    words = "--prefix", "--overwrite", "app/m/", "app/"
    code, output = ctl("mv", *words)
    assert (code, "or overlaps it" in output) == (128, True)
    assert ctl("cp", *words) == (0, "copied 2 keys\n")
    assert values(etcd.client) == {f"app/{name}": b"outer", outer: b"inner", inner: b"inner"}


@pytest.mark.parametrize(
    ("args", "reason"),
    [
        (("cp", "/app/", "x"), 'no key "/app/"\nfor a folder, add --prefix'),
        (("mv", "--prefix", "/app/", "/app/old/"), '"/app/old/" is the same as "/app/", or inside'),
        (("cp", "--overwrite", "/app/color", "/app/"), 'is the same as "/app/color"'),
        (("cp", "a"), "needs the old and the new name"),
        (("export", "--prefix", "none/"), 'no key "none/"'),
        (("import", "missing.yaml"), "cannot read missing.yaml: "),
        (("import",), "needs one file"),
    ],
)
def test_invalid_names_are_explained(
    etcd: Server, ctl: Ctl, args: tuple[str, ...], reason: str
) -> None:
    etcd.client.put("/app/color", "red")
    code, output = ctl(*args)
    assert code
    assert reason in output


@pytest.mark.sampled
@pytest.mark.parametrize("name", ["app.json", "app.yaml"])
def test_exported_folder_can_be_imported(etcd: Server, ctl: Ctl, tmp_path: Path, name: str) -> None:
    file = str(tmp_path / name)
    for key, value in VALUES.items():
        etcd.client.put(key, value)
    with etcd.client.lease() as lease:
        etcd.client.put("/app/worker", "busy", lease=lease)
        assert ctl("export", "--prefix", "/app/", file) == (0, "")
    for key in [*VALUES][1:]:
        etcd.client.delete(key)
    with etcd.client.lease() as lease:
        etcd.client.put("/app/empty", "not", lease=lease)
        code, output = ctl("import", file, "--dry-run")
        assert (code, "change /app/empty\ncreate /app/lines\n" in output) == (0, True)
        assert len(values(etcd.client)) == 2
        same, left = "1 key had the same value\n", 'left out 1 key with a lease: "/app/worker"\n'
        assert ctl("import", file) == (0, f"imported 9 keys\n{same}{left}")
        assert values(etcd.client) == VALUES
    assert "/app/empty" not in values(etcd.client)


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        ("a: 1\na: 2\n", 'line 2: "a" is in the file twice'),
        pytest.param(
            json.dumps({"/a": "1", "/large": "x" * 1_700_000, "/z": "2"}),
            'nothing was changed; the largest key is "/large"',
            id="too large",
        ),
    ],
)
def test_invalid_file_changes_nothing(
    etcd: Server, ctl: Ctl, tmp_path: Path, content: str, reason: str
) -> None:
    (tmp_path / "file").write_text(content)
    code, output = ctl("import", str(tmp_path / "file"))
    assert code
    assert reason in output
    assert not values(etcd.client)


def test_import_reports_a_field_that_does_not_become_a_key(etcd, ctl, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("logo: {base64: aGk=}\nbanner:\n  text: Sale\n")
    code, output = ctl("import", str(tmp_path / "file"), "--prefix", "app/")
    assert (code, values(etcd.client)) == (128, {})
    assert 'line 2: "text" is taken as the value of "banner"' in output
    (tmp_path / "file").write_text("logo: {base64: aGk=}\nbanner/text: Sale\n")
    code, output = ctl("import", str(tmp_path / "file"), "--prefix", "app/")
    assert '"logo": settings(nested=True) reads a binary value' in output
    assert (code, values(etcd.client)) == (0, {"app/banner/text": b"Sale", "app/logo": b"hi"})


def test_export_to_a_full_disk_keeps_the_earlier_file(
    etcd: Server, ctl: Ctl, tmp_path: Path
) -> None:
    path = tmp_path / "keys.json"
    path.write_text("earlier")
    path.chmod(0o640)
    etcd.client.put("a", "v" * 300_000)
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (100_000, limits[1]))
    try:
        code, output = ctl("export", "a", str(path))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert code != 0
    assert f"cannot write {path}: File too large" in output
    assert [(file.name, file.read_text()) for file in tmp_path.iterdir()] == [
        ("keys.json", "earlier")
    ]
    assert ctl("export", "a", str(path))[0] == 0
    assert "v" * 300_000 in path.read_text()
    assert path.stat().st_mode & 0o777 == 0o640


def test_export_writes_into_a_pipe_instead_of_replacing_it(etcd, ctl, tmp_path):
    etcd.client.put("a", "v")
    path = tmp_path / "pipe"
    os.mkfifo(path)
    with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as pipe:
        assert ctl("export", "a", str(path))[0] == 0
        assert b'"a"' in pipe.read()
    assert path.is_fifo()


def test_export_follows_a_link_instead_of_replacing_it(etcd, ctl, tmp_path):
    etcd.client.put("a", "v")
    link, target = tmp_path / "link", tmp_path / "target"
    link.symlink_to(target)
    assert ctl("export", "a", str(link))[0] == 0
    assert '"a"' in target.read_text()
    assert link.is_symlink()


def test_export_to_a_descriptor_appends_to_its_file(etcd, ctl, tmp_path) -> None:
    etcd.client.put("a", "v")
    path, link = tmp_path / "keys", tmp_path / "stdout"
    path.write_text("earlier\n")
    with path.open("a") as file:
        link.symlink_to(f"/dev/fd/{file.fileno()}")
        assert ctl("export", "a", str(link))[0] == 0
        assert "is not a regular file" in ctl("snapshot", "save", str(link))[1]
    assert path.read_text() == 'earlier\n{\n  "a": "v"\n}\n'


def test_yaml_file_may_begin_with_a_brace(etcd, ctl, tmp_path) -> None:
    for name in ("app.json", "app.YML"):
        (tmp_path / name).write_text("{host: db1, port: 80}")
    assert "if this is YAML, name the file *.yaml" in ctl("import", str(tmp_path / "app.json"))[1]
    assert ctl("import", str(tmp_path / "app.YML"))[0] == 0
    assert etcd.client.get("host").value == b"db1"


@needs_linux("flushes with fsync")
def test_export_that_cannot_be_flushed_keeps_the_earlier_file(etcd, ctl, tmp_path, monkeypatch):
    def fail(_descriptor: int) -> None:
        raise OSError(errno.EIO, "Input/output error")

    path = tmp_path / "keys.json"
    path.write_text("earlier")
    etcd.client.put("a", "v")
    monkeypatch.setattr("os.fsync", fail)
    code, output = ctl("export", "a", str(path))
    assert (code != 0, "Input/output error" in output, path.read_text()) == (True, True, "earlier")


@needs_linux("flushes with fsync")
def test_snapshot_is_flushed_before_it_is_renamed(etcd, ctl, tmp_path, monkeypatch):
    def record(descriptor: int) -> None:
        flushes.append((os.fstat(descriptor).st_ino, path.exists()))

    path, flushes = tmp_path / "saved", []
    etcd.client.put("a", "v")
    monkeypatch.setattr("os.fsync", record)
    assert ctl("snapshot", "save", str(path))[0] == 0
    assert flushes == [(path.stat().st_ino, False), (tmp_path.stat().st_ino, True)]


def test_new_export_is_private_and_has_the_requested_format(etcd, ctl, tmp_path: Path) -> None:
    etcd.client.put("a", "1")
    path = tmp_path / "keys.YAML"
    ctl("export", "a", str(path))
    assert (path.read_text(), path.stat().st_mode & 0o777) == ('"a": "1"\n', 0o600)
    assert ctl("export", "a", "-w", "yaml") == (0, '"a": "1"\n')


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("keys", "line", "expected"),
    [
        ("/app/a /apple/b", "mv --prefix /app /old", None),
        ("/app /apple", "mv --prefix /app /old", None),
        ("/a/b/b/x /a/b/a /a/b/z", "mv --prefix /a/b/ /a/ --overwrite", None),
        ("/a/b/b/x /a/b/x", "mv --prefix /a/b/ /a/ --overwrite", None),
        ("/a/b/b/a /a/b/a", "mv --prefix /a/b/ /a/ --overwrite", None),
        ("/a/b/b/x /a/b/x", "cp --prefix /a/b/ /a/ --overwrite", "/a/b/b/x /a/b/x /a/x"),
        ("/a", "cp /a /a --overwrite", None),
        ("/app/a /apple/b", "mv --prefix /app /old --literal", "/old/a /oldle/b"),
        ("/app/a /apple/b", "mv --prefix /app/ /old", "/apple/b /old/a"),
        ("/app /app/a", "mv --prefix /app /old", "/old /old/a"),
        ("/app/a", "mv --prefix /app /old/", "/old/a"),
        ("/app/a", "mv /app/a /old/", "/old/a"),
        ("user:1 user:2", "mv --prefix user: account:", "account:1 account:2"),
        ("job1 job2", "mv --prefix job task", "task1 task2"),
        ("/app", "mv --prefix /app /old/", "/old/app"),
        ("a", "mv a a.old", "a.old"),
        ("a/1", "cp --prefix a/ a/old/", "a/1 a/old/1"),
        ("a/1 a/3 b/2", "mv --prefix a/ b/", "b/1 b/2 b/3"),
    ],
)
def test_moved_or_copied_folder_stays_a_folder(
    etcd, ctl, keys: str, line: str, expected: str | None
) -> None:
    for key in keys.split():
        etcd.client.put(key, "")
    code, output = ctl(*line.split())
    assert code == (0 if expected else 128), output
    assert [*values(etcd.client)] == sorted((expected or keys).split())
    warning = 'Warning: the prefix is not a folder, so this takes "job1" to "task1"\n'
    assert ("Warning" in output) == output.endswith(warning) == ("job" in line)


@pytest.mark.slow
@pytest.mark.parametrize("command", ["cp", "mv"])
def test_nothing_is_copied_if_any_target_exists(etcd, ctl, command: str) -> None:
    for existing in combinations(("b/0", "b/1", "b/2", "b/3", "b/4"), 2):
        etcd.client.delete_prefix("")
        etcd.client.txn([], [Put(key, key) for key in ("a/1", "a/3", *existing)])
        expected = values(etcd.client)
        if is_free := {"b/1", "b/3"}.isdisjoint(existing):
            expected |= {"b/1": b"a/1", "b/3": b"a/3"}
            if command == "mv":
                del expected["a/1"], expected["a/3"]
        code, _ = ctl(command, "--prefix", "a/", "b/")
        assert (code == 0, values(etcd.client)) == (is_free, expected)


@pytest.mark.parametrize(
    ("line", "preview"),
    [
        ("cp --prefix /a/ /b/ --overwrite", "change /b/x\n-old\n+1\ncreate /b/y\n+2\n"),
        ("mv /a/y /c", "create /c\n+2\ndelete /a/y\n-2\n"),
        (
            "mv --prefix /a/ /b/ --overwrite",
            "change /b/x\n-old\n+1\ncreate /b/y\n+2\ndelete /a/x\n-1\ndelete /a/y\n-2\n",
        ),
        ("import FILE --strip-prefix /prod --prefix /b", "change /b/x\n-old\n+3\n"),
    ],
)
def test_change_is_previewed_reported_and_undone(etcd, ctl, capfd, tmp_path, line, preview) -> None:
    (tmp_path / "file").write_text("/prod:\n  x: 3\n")
    args = line.replace("FILE", str(tmp_path / "file")).split()
    before = {"/a/x": b"1", "/a/y": b"2", "/b/x": b"old"}
    for key, value in before.items():
        etcd.client.put(key, value)
    assert ctl(*args, "--diff") == (0, f"{preview}dry run: nothing was changed\n")
    assert ctl(*args, "--dry-run")[1].startswith(re.sub(r"(?m)^[-+].*\n", "", preview))
    assert values(etcd.client) == before
    assert run(["--endpoints", etcd.url, *args]) == 0
    summary, undo = capfd.readouterr().err.splitlines()
    assert re.fullmatch(r'in total, \w+ \d keys? .*"/(b/|c)"', summary)
    assert values(etcd.client) != before
    etcd.client.put("/b/later", "kept")
    assert run(shlex.split(undo.removeprefix("to undo this: pyetcdctl "))) == 0
    assert values(etcd.client) == before | {"/b/later": b"kept"}


@pytest.mark.slow
def test_restricted_user_changes_all_or_nothing_and_can_undo(capfd, tmp_path: Path) -> None:
    large = dict.fromkeys(("a/1", "a/2"), "x" * 600_000)
    with Server() as server:

        def ctl(*args: str, user: str = "ann:pw") -> int:
            return run(["--endpoints", server.url, f"--user={user}", *args])

        gateway.enable_auth(server.url, "pw")
        grants = [f"role grant-permission r readwrite {prefix} --prefix" for prefix in ("a/", "b/")]
        for line in ("user add ann:pw", "role add r", "user grant-role ann r", *grants):
            assert ctl(*line.split(), user="root:pw") == 0
        ctl("role", "grant-permission", "r", "read", "c", user="root:pw")
        root = Client(server.url, username="root", password="pw")
        file = tmp_path / "keys.json"
        file.write_text(json.dumps(large | {"c": "read-only"}))
        assert ctl("import", str(file)) == 1
        assert not values(root)
        file.write_text(json.dumps(large))
        assert ctl("import", str(file)) == ctl("mv", "--prefix", "a/", "b/") == 0
        undo = capfd.readouterr().err.splitlines()[-1].removeprefix("to undo this: ")
        assert ":pw" not in undo
        for command in undo.split(" && "):
            assert run([*shlex.split(command)[1:], "--password=pw"]) == 0
        assert [*values(root)] == [*large]
        root.close()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("user", "has_token", "commands"), [("ann", False, 3), ("ann", True, 3), ("root", False, 1)]
)
def test_undo_stays_within_the_permissions(
    capfd, tmp_path: Path, user: str, has_token: bool, commands: int
) -> None:
    file = tmp_path / "keys.yaml"
    file.write_text("app: {one: {a: 1, b: 2}, other: {a: 3, b: 4}}\nflag: 5\n")
    with Server() as server:
        gateway.enable_auth(server.url, "pw")
        with Client(server.url, username="root", password="pw") as root:
            root.user_add("ann", "pw")
            root.role_add("r")
            root.user_grant_role("ann", "r")
            root.role_grant_permission("r", "read", "", prefix=True)
            for name in ("app/one/", "app/other/", "flag"):
                root.role_grant_permission("r", "readwrite", name, prefix=name.endswith("/"))
            token = gateway.call(server.url, "auth/authenticate", name=user, password="pw")["token"]
            secret = f"--auth-jwt-token={token}" if has_token else "--password=pw"
            login = [secret] if has_token else [f"--user={user}", secret]
            assert run(["--endpoints", server.url, *login, "import", str(file)]) == 0
            undo = capfd.readouterr().err.splitlines()[-1].removeprefix("to undo this: ")
            assert token not in undo
            for command in undo.split(" && "):
                assert run([*shlex.split(command)[1:], secret]) == 0
            assert (values(root), undo.count("revert")) == ({}, commands)


@pytest.mark.parametrize(
    ("error", "is_applied"),
    [
        (Unavailable((), maybe_done=True), True),
        (TimeoutError(), True),
        (Unavailable(()), False),
        (Refused(429, "etcdserver: mvcc: database space exceeded"), False),
    ],
)
def test_lost_response_is_not_reported_as_unwritten(etcd, ctl, monkeypatch, error, is_applied):
    for name in "abc":
        etcd.client.put(f"old/{name}", "")
    call = ClusterClient.call

    async def fail_second_write(cluster, request, *args):
        fails = bool(values(etcd.client, "new/"))
        response = await call(cluster, request, *args) if is_applied or not fails else None
        if fails:
            raise error
        return response

    monkeypatch.setattr("pyetcd.ctl.v3.transactions.MAX_NESTED", 1)
    monkeypatch.setattr(ClusterClient, "call", fail_second_write)
    code, output = ctl("mv", "--prefix", "old/", "new/")
    assert (code, len(values(etcd.client, "new/"))) == (1, 1 + is_applied)
    doubt = 'may also have moved 1 key, starting at "new/b", which the undo does not cover'
    assert (doubt in output) == is_applied


@pytest.mark.parametrize(
    ("number", "handler", "moved"),
    [
        (signal.SIGINT, signal.default_int_handler, 2),
        (signal.SIGTERM, signal.default_int_handler, 2),
        (signal.SIGHUP, signal.default_int_handler, 2),
        (signal.SIGHUP, signal.SIG_IGN, 3),
    ],
)
def test_signal_stops_a_move_where_it_can_be_undone(
    etcd, capfd, monkeypatch, request, number, handler, moved
) -> None:
    for name in "abc":
        etcd.client.put(f"old/{name}", name)
    before, call = values(etcd.client), ClusterClient.call

    async def signal_before_second_response(cluster, *args):
        response = await call(cluster, *args)
        if len(values(etcd.client, "new/")) == 2:
            signal.raise_signal(number)
        return response

    previous = signal.signal(number, handler)
    request.addfinalizer(lambda: signal.signal(number, previous))
    with monkeypatch.context() as patch:
        patch.setattr("pyetcd.ctl.v3.transactions.MAX_NESTED", 1)
        patch.setattr(ClusterClient, "call", signal_before_second_response)
        code = run(["--endpoints", etcd.url, "mv", "--prefix", "old/", "new/"])
    assert (code, len(values(etcd.client, "new/"))) == (128 + number if moved < 3 else 0, moved)
    assert signal.getsignal(number) is handler
    report, _, undo = capfd.readouterr().err.partition("to undo this: pyetcdctl ")
    assert ("only 2 of 3 keys" in report, run(shlex.split(undo))) == (moved < 3, 0)
    assert values(etcd.client) == before


@pytest.mark.sampled
@pytest.mark.parametrize("flags", [[], ["--dry-run"], ["--diff"]])
def test_import_writes_only_new_values_and_changes_no_lease(
    etcd, ctl, monkeypatch, tmp_path, flags
):
    monkeypatch.setattr("pyetcd.ctl.v3.transactions.MAX_NESTED", 2)
    lease, listed, expected = etcd.client.lease_grant(600), [], {}
    for old, own_lease, listed_lease in product((None, b"", b"old", b"new"), *[(0, lease)] * 2):
        key = f"k{len(listed)}"
        listed.append({"key": encode(key), "value": encode("new"), "lease": listed_lease})
        if old is not None:
            etcd.client.put(key, old, lease=own_lease or None)
            expected[key] = old, own_lease, 1
        if not (flags or listed_lease or old == b"new"):
            expected[key] = (b"new", 0, 1) if old is None else (b"new", own_lease, 2)
    (file := tmp_path / "keys.json").write_text(json.dumps({"kvs": listed}))
    assert ctl("import", *flags, str(file))[0] == 0
    kvs = etcd.client.get_prefix("").kvs
    assert {kv.key: (kv.value, kv.lease, kv.version) for kv in kvs} == expected


@pytest.mark.slow
def test_nothing_is_moved_if_any_key_is_forbidden_or_too_large(etcd_factory, monkeypatch, capsys):
    monkeypatch.setattr("pyetcd.ctl.v3.transactions.MAX_NESTED", 2)
    etcd = etcd_factory("--bcrypt-cost=4", "--max-request-bytes=2000")
    etcd.enable_auth("pw")
    etcd.client.user_add("ann", "pw")
    for folder, name in product(("a", "b", "large"), "145"):
        etcd.client.role_add("r")
        etcd.client.user_grant_role("ann", "r")
        etcd.client.role_grant_permission("r", "read", "", prefix=True)
        key = f"{folder}/{name}"
        for allowed in {*map("/".join, product("ab", "123456"))} - {key}:
            etcd.client.role_grant_permission("r", "write", allowed, prefix=True)
        etcd.client.txn([], [Put(f"a/{each}", bytes(100)) for each in "123456"])
        revision = etcd.client.put(f"a/{name}", bytes(1900 if folder == "large" else 100))
        assert run(["--endpoints", etcd.url, "--user=ann:pw", "mv", "--prefix", "a/", "b/"]) == 1
        assert etcd.client.get_prefix("").revision == revision, key
        errors = capsys.readouterr().err
        assert "nothing was changed" in errors
        assert folder != "large" or f'the largest key is "b/{name}"' in errors
        etcd.client.role_delete("r")


@pytest.mark.sampled
def test_undelete_restores_the_last_value_with_the_last_lease(etcd: Server, ctl: Ctl) -> None:
    leases = [etcd.client.lease_grant(600) for _ in range(2)]
    for last, flags in product((leases[1], None), ([], ["--without-lease"])):
        etcd.client.put("k", "first", lease=leases[0])
        etcd.client.put("k", "last", lease=last)
        etcd.client.delete("k")
        assert ctl("undelete", "k", *flags) == (0, "OK\n")
        kv = etcd.client.get("k")
        assert (kv.value, kv.lease or None) == (b"last", None if flags else last)
    assert ctl("undelete", "k")[0] == ctl("undelete", "unknown")[0] == 1
    etcd.client.put("k", "", lease=leases[0])
    etcd.client.lease_revoke(leases[0])
    assert ("add --without-lease" in ctl("undelete", "k")[1], etcd.client.get("k")) == (True, None)


def test_undelete_accepts_a_lease_in_its_last_second(etcd: Server, ctl: Ctl, monkeypatch) -> None:
    etcd.client.put("k", "", ttl_seconds=600)
    etcd.client.delete("k")
    report_last_second_of_leases(monkeypatch)
    assert ctl("undelete", "k") == (0, "OK\n")


def test_list_shows_only_one_level(etcd: Server, ctl: Ctl, monkeypatch) -> None:
    monkeypatch.setattr("pyetcd.ctl.v3.listing._PAGE_KEYS", 2)
    for key in ("/a/1", "/a/b", "/a/b/1", "/a/b/2", "/a/b/3", "/a/b0", "/a/c/d/1", "/ab", "top"):
        etcd.client.put(key, "")
    assert ctl("list", "/a") == (0, "/a/1\n/a/b\n/a/b/\n/a/b0\n/a/c/\n")
    assert ctl("list") == (0, "/a/\n/ab\ntop\n")
