"""`import` names the stored keys that its file lacks, and --prune deletes them atomically."""

import itertools
import shlex

import pytest

from pyetcd.ctl import key_import
from pyetcd.ctl.main import run
from pyetcd.ctl.v3 import stale_keys


@pytest.fixture
def load(etcd, tmp_path, monkeypatch):
    """Return a function that imports a text under /app, which already has three hosts."""
    monkeypatch.setattr("pyetcd.ctl.v3.stale_keys._PAGE_KEYS", 2)
    for number, host in enumerate("abc"):
        etcd.client.put(f"/app/hosts/{number}", host)

    def load(text: str, *flags: str) -> int:
        (file := tmp_path / "settings").write_text(text)
        return run(["--endpoints", etcd.url, "import", str(file), "--prefix=/app", *flags])

    return load


def stored(etcd) -> dict[str, bytes]:
    return {kv.key: kv.value for kv in etcd.client.get_prefix("").kvs}


def revision(etcd) -> int:
    return etcd.client.get_prefix("").revision


@pytest.mark.parametrize("flags", [[], ["--diff"]])
def test_stale_keys_are_named_but_kept(etcd, load, capfd, flags):
    assert load("hosts/0: a\nhosts/1: b", *flags) == 0
    output = capfd.readouterr()
    assert output.out == "2 keys had the same value\n"
    assert 'lacks 1 key, which --prune would delete:\n  "/app/hosts/2"\n' in output.err
    assert "/app/hosts/2" in stored(etcd)
    assert load("hosts: [a, b, c]", *flags) == 0
    assert "Warning" not in capfd.readouterr().err


@pytest.mark.parametrize("host", "ac")
def test_prune_is_one_revision_that_spares_leases_and_neighbors(etcd, load, capfd, host):
    etcd.client.put("/apple", "x")
    etcd.client.put("/app/lock", "x", lease=etcd.client.lease_grant(600))
    before, start = stored(etcd), revision(etcd)
    assert load(f"hosts: [{host}]", "--prune", "--diff") == 0
    assert "delete /app/hosts/2\n-c\n" in capfd.readouterr().out
    assert revision(etcd) == start
    for _ in range(2):
        assert load(f"hosts = ['{host}']", "--prune", "--format=toml") == 0
    assert stored(etcd) == {"/app/hosts/0": host.encode(), "/app/lock": b"x", "/apple": b"x"}
    assert revision(etcd) == start + 1
    output = capfd.readouterr()
    assert "deleted 2 keys" in output.out
    assert run(shlex.split(output.err.partition("to undo this: ")[2])[1:]) == 0
    assert stored(etcd) == before


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("text", "flags", "reason"),
    [
        ("a: 1", ["--prefix=/"], "requires a --prefix"),
        ("a: 1", ["--prefix="], "requires a --prefix"),
        ("{}", [], "contains no keys"),
        ("# A=1", ["--format=env"], "contains no keys"),
        ("", ["--format=toml"], "contains no keys"),
        ("a: {text: x, lease: 1}", [], "at least one key"),
        ("/app/hosts/0: a", [], "add --strip-prefix"),
        ("a: 1", ["--format=ini"], "expected one of yaml"),
    ],
)
def test_mistake_deletes_nothing(etcd, load, capfd, text, flags, reason):
    start = revision(etcd)
    assert load(text, "--prune", *flags) == 128
    assert reason in capfd.readouterr().err
    assert revision(etcd) == start


def test_change_that_needs_two_transactions_is_refused(etcd, load, capfd, monkeypatch):
    monkeypatch.setattr("pyetcd.ctl.v3.transactions.MAX_NESTED", 4)
    start, text = revision(etcd), "a: 1\nb: 2"
    assert load(text, "--prune") == 1
    assert "does not fit one transaction" in capfd.readouterr().err
    assert revision(etcd) == start
    assert load(text) == load(text, "--prune") == 0
    assert stored(etcd) == {"/app/a": b"1", "/app/b": b"2"}


@pytest.mark.sampled
@pytest.mark.parametrize("count", [1, 124, 125, 300])
@pytest.mark.parametrize("key", ["/app/hosts/0", "/app/hosts/2", "/app/worker"])
def test_key_that_gets_a_lease_in_the_meantime_survives(etcd, load, monkeypatch, key, count):
    apply = key_import.apply

    async def interfere(*arguments):
        etcd.client.put(key, "mine", lease=etcd.client.lease_grant(600))
        await apply(*arguments)

    monkeypatch.setattr(key_import, "apply", interfere)
    text = f"ports: {list(range(count))}"
    is_conflict = key != "/app/worker"
    assert load(text, "--prune") == is_conflict
    assert len(stored(etcd)) == (3 if is_conflict else count + 1)
    assert load(text, "--prune") == 0
    assert stored(etcd).keys() == {key, *(f"/app/ports/{number}" for number in range(count))}


@pytest.mark.parametrize("page", [1, 2])
def test_key_that_gets_a_lease_during_the_search_survives(etcd, load, monkeypatch, page):
    """Its listing shows no lease, as is always the case on etcd 3.7."""
    read_each, pages = stale_keys.read_each, itertools.count(1)

    async def interfere(*arguments):
        if next(pages) == page:
            etcd.client.put("/app/hosts/0", "mine", lease=etcd.client.lease_grant(600))
        return await read_each(*arguments)

    monkeypatch.setattr(stale_keys, "_PAGE_KEYS", 1)
    monkeypatch.setattr(stale_keys, "read_each", interfere)
    is_conflict = page > 1
    assert load("a: 1", "--prune") == is_conflict
    assert stored(etcd)["/app/hosts/0"] == b"mine"


def test_key_that_has_a_lease_only_in_the_file_is_not_pruned(etcd, load):
    assert load("hosts/0: a\nhosts/1: {text: x, lease: 1}", "--prune") == 0
    assert stored(etcd) == {"/app/hosts/0": b"a", "/app/hosts/1": b"b"}


@pytest.mark.slow
def test_user_who_may_not_list_the_prefix_can_import_but_not_prune(etcd, load, capfd):
    for line in (
        "user add ann:pw",
        "role add one",
        "role grant-permission one readwrite /app/a",
        "user grant-role ann one",
    ):
        assert run(["--endpoints", etcd.url, *line.split()]) == 0
    etcd.enable_auth("secret")
    assert load("a: 1", "--user=ann:pw", "--prune") == 1
    assert load("a: 1", "--user=ann:pw") == 0
    output = capfd.readouterr()
    assert "imported 1 key" in output.out
    assert 'you may not list "/app/"' in output.err


@pytest.mark.parametrize(
    ("hosts", "flags", "status"),
    [
        ("a, b, c", "--exit-code --prune", 0),
        ("a, b, x", "--exit-code", 1),
        ("a, b", "--exit-code --prune", 1),
        ("a, b, x", "", 0),
    ],
)
def test_exit_code_reveals_drift_only_on_request(etcd, load, hosts, flags, status):
    before = revision(etcd)
    assert load(f"hosts: [{hosts}]", "--diff", *flags.split()) == status
    assert revision(etcd) == before


@pytest.mark.parametrize("count", [2, 5])
def test_large_import_announces_its_total(load, capfd, monkeypatch, count):
    monkeypatch.setattr("pyetcd.ctl.v3.transactions.MAX_NESTED", 2)
    assert load(f"new: {[*range(count)]}") == 0
    output = capfd.readouterr()
    assert ("writing 5 keys in 3 transactions\n" in output.err) == (count == 5)
    assert output.out.endswith(" (5 of 5)\n") == (count == 5)


def test_list_replaces_the_stored_list_in_one_revision(etcd, load, capfd):
    assert load("users: [{name: ann, admin: true}, {name: bob}]") == 0
    etcd.client.put("/app/users2", "x")
    etcd.client.put("/app/users/lock", "x", lease=etcd.client.lease_grant(600))
    spared = {
        key: value for key, value in stored(etcd).items() if value not in b"ann true bob".split()
    }
    for items, expected in (
        ("[{name: bob}]", {"/app/users/0/name": b"bob"}),
        ("[]", {"/app/users": b"[]"}),
        ("[[a]]", {"/app/users/0/0": b"a"}),
    ):
        before, start = stored(etcd), revision(etcd)
        assert load(f"users: {items}", "--dry-run", "--exit-code") == 1
        assert "delete /app/users" in capfd.readouterr().out
        assert stored(etcd) == before
        assert load(f"users: {items}") == 0
        assert (stored(etcd), revision(etcd)) == (spared | expected, start + 1)


def test_large_import_never_shows_half_of_a_list(etcd, load, capfd, monkeypatch):
    def lists_since(start: int, name: str) -> set[tuple[bytes, ...]]:
        listings = (
            etcd.client.get_prefix(f"/app/{name}/", revision=number).kvs
            for number in range(start, revision(etcd) + 1)
        )
        return {
            tuple(kv.value for kv in kvs) for kvs in listings if kvs and kvs[0].key.endswith("/0")
        }

    monkeypatch.setattr("pyetcd.ctl.v3.transactions.MAX_NESTED", 3)
    start = revision(etcd)
    assert load("a: 1\nb: 2\nhosts: [b, c]\nnew: [a, b, c, d, e]") == 0
    assert lists_since(start, "hosts") == {(b"a", b"b", b"c"), (b"b", b"c")}
    assert lists_since(start, "new") == {(b"a", b"b", b"c", b"d", b"e")}
    before = stored(etcd)
    for items in "[b, c, d, e]", "[e, a, b, c, d]":
        assert load(f"a: 2\nnew: {items}") == 1
        assert 'the list "/app/new" does not fit' in capfd.readouterr().err
        assert stored(etcd) == before
