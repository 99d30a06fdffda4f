"""Commands that read before they write never lose what another client writes in between."""

import shlex
from itertools import combinations, count, product
from pathlib import Path

import click
import pytest

from pyetcd.client import Put, Unavailable
from pyetcd.ctl.main import run
from pyetcd.ctl.v3 import copies
from pyetcd.ctl.v3.connection import ClusterClient
from pyetcd.ctl.v3.merge import MARKS
from tests.pyetcd.other_writes import NEW, OLD, SEQUENCES, write_all


@pytest.mark.sampled
@pytest.mark.parametrize("key", [f"/{folder}/{name}" for folder in "ab" for name in "123"])
def test_move_fails_if_a_source_or_a_target_has_changed(etcd, monkeypatch, key):
    client, apply = etcd.client, copies.apply

    def move(writes):
        seen = []

        async def interfere(*arguments):
            seen.append(client.get_prefix("/").kvs)
            write_all(client, key, *writes)
            seen.append(client.get_prefix("/").kvs)
            await apply(*arguments)

        monkeypatch.setattr(copies, "apply", interfere)
        return run(["--endpoints", etcd.url, "mv", "--prefix", "/a/", "/b/"]), *seen

    for writes in SEQUENCES:
        client.delete_prefix("/")
        client.put("/a/1", OLD)
        client.put("/a/3", OLD)
        status, before, after = move(writes)
        final = client.get_prefix("/").kvs
        if before == after:
            assert (status, [kv.key for kv in final]) == (0, ["/b/1", "/b/3"]), writes
        else:
            assert (status, final) == (1, after), writes


def run_with_write(etcd, line, position, key, value):
    """Run a command, and write a key before the request with this position.

    Returns the exit code, or None if the command makes fewer requests.
    """
    call, positions = ClusterClient.call, count()

    async def interfere(*arguments, **options):
        if next(positions) == position:
            write_all(etcd.client, key, value)
        return await call(*arguments, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ClusterClient, "call", interfere)
        status = run(["--endpoints", etcd.url, *line.split()])
    return status if next(positions) > position else None


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("command", "key"),
    [
        *product(["mv", "mv --overwrite"], ["a/1", "a/2", "a/4"]),
        *product(["mv", "cp"], ["b/1", "b/3", "b/4"]),
        ("mv", "unrelated"),
    ],
)
def test_write_survives_at_any_point_of_a_copy_in_batches(etcd, monkeypatch, command, key):
    monkeypatch.setattr("pyetcd.ctl.v3.transactions.MAX_NESTED", 2)
    for position in count(1):
        etcd.client.delete_prefix("")
        etcd.client.txn([], [Put(f"a/{name}", OLD) for name in "134"])
        status = run_with_write(etcd, f"{command} --prefix a/ b/", position, key, NEW)
        if status is None:
            assert position > 3
            break
        assert etcd.client.get_value(key) == NEW, position
        assert all(etcd.client.get(f"a/{name}") or etcd.client.get(f"b/{name}") for name in "134")
        assert status == 0 or key != "unrelated"


@pytest.mark.sampled
@pytest.mark.parametrize("guarded", [0, 2])
@pytest.mark.parametrize("name", "124")
def test_move_in_batches_never_silently_restores_a_deleted_key(etcd, monkeypatch, name, guarded):
    monkeypatch.setattr("pyetcd.ctl.v3.transactions.MAX_NESTED", 2)
    monkeypatch.setattr(copies, "_MAX_GUARDED_KEYS", guarded)
    etcd.client.txn([], [Put(f"a/{each}", OLD) for each in "1234"])
    assert run_with_write(etcd, "mv --overwrite --prefix a/ b/", 1, f"a/{name}", None) == 1
    assert (etcd.client.get(f"b/{name}") is None) == bool(guarded)


@pytest.mark.slow
@pytest.mark.parametrize("command", ["mv", "cp"])
def test_undo_of_batches_keeps_a_write_at_any_point(etcd, monkeypatch, capsys, command):
    monkeypatch.setattr("pyetcd.ctl.v3.transactions.MAX_NESTED", 1)
    for position in count(1):
        etcd.client.delete_prefix("")
        etcd.client.txn([], [Put(f"a/{name}", OLD) for name in "13"])
        status = run_with_write(etcd, f"{command} --prefix a/ b/", position, "b/3", NEW)
        if status is None:
            break
        if undo := capsys.readouterr().err.partition("to undo this: pyetcdctl ")[2]:
            run(shlex.split(undo.splitlines()[0]))
        values = {kv.key: kv.value for kv in etcd.client.get_prefix("").kvs}
        assert values == {"a/1": OLD, "a/3": OLD, "b/3": NEW}, position


@pytest.mark.slow
def test_write_survives_at_any_point_of_an_undelete(etcd):
    for position in count():
        write_all(etcd.client, "k", OLD, None)
        if run_with_write(etcd, "undelete k", position, "k", NEW) is None:
            assert (position > 1, etcd.client.get_value("k")) == (True, OLD)
            break
        assert etcd.client.get_value("k") == NEW, position


@pytest.mark.sampled
def test_import_recreates_a_key_that_is_deleted_meanwhile_unless_it_had_a_lease(etcd, tmp_path):
    (file := tmp_path / "keys.yaml").write_text("k: new")
    for ttl, expected in ((None, (0, 1)), (600, (1, 0))):
        etcd.client.put("k", OLD, ttl_seconds=ttl)
        status = run_with_write(etcd, f"import {file}", 1, "k", None)
        assert (status, etcd.client.count_prefix("k")) == expected


@pytest.mark.slow
@pytest.mark.parametrize(
    "line", ["cp a b", "mv --prefix a b", "import {}", "revert --prefix a --to=1"]
)
def test_nothing_is_written_if_a_preceding_request_times_out(etcd, monkeypatch, tmp_path, line):
    async def fail_once(*arguments, **options):
        if next(positions) == position and etcd.client.get_prefix("").revision == revision:
            failed.append(position)
            raise Unavailable((), maybe_done=True)
        return await call(*arguments, **options)

    (file := tmp_path / "keys.yaml").write_text("a: new")
    call, failed = ClusterClient.call, []
    revision = etcd.client.txn([], [Put(key, OLD) for key in ("a", "a/1")]).revision
    monkeypatch.setattr("pyetcd.ctl.v3.transactions.MAX_NESTED", 1)
    monkeypatch.setattr(ClusterClient, "call", fail_once)
    for position in count():
        positions = count()
        if run(["--endpoints", etcd.url, *line.format(file).split()]) == 0:
            break
        assert (etcd.client.get_prefix("").revision, failed[-1]) == (revision, position)
    assert failed == [*range(position)] != []


@pytest.mark.slow
def test_preview_shows_sources_and_targets_at_the_same_revision(etcd, capsys):
    etcd.client.put("a", OLD)
    assert run_with_write(etcd, "cp a b --overwrite --dry-run", 1, "b", NEW) == 0
    assert capsys.readouterr().out == "create b\n"


@pytest.mark.slow
@pytest.mark.parametrize("initial", [OLD, None])
def test_edit_writes_only_if_the_key_is_still_the_one_that_was_shown(
    etcd, monkeypatch, tmp_path, initial
):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    client = etcd.client

    def edit(writes):
        seen = []

        def editor(filename):
            if seen:
                raise click.Abort
            Path(filename).write_text("mine")

        def confirm(*_, **__):
            if seen:
                raise click.Abort  # It has noticed the change, and asks again.
            seen.append(client.get("k"))
            write_all(client, "k", *writes)
            seen.append(client.get("k"))
            return True

        monkeypatch.setattr(click, "edit", editor)
        monkeypatch.setattr(click, "confirm", confirm)
        monkeypatch.setattr(click, "prompt", confirm)
        run(["--endpoints", etcd.url, "edit", "k"])
        return seen

    for writes in SEQUENCES:
        write_all(client, "k", None, initial)
        before, after = edit(writes)
        if before == after:
            assert client.get_value("k") == b"mine", writes
        else:
            assert client.get("k") == after, writes


@pytest.mark.slow
@pytest.mark.parametrize("conflicts", [False, True])
def test_two_writes_survive_at_any_points_of_an_edit(etcd, monkeypatch, tmp_path, conflicts):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    client, call = etcd.client, ClusterClient.call

    def check(chosen):
        positions, added = count(), []

        def after_a_write(action):
            def step(*arguments, **options):
                if (position := next(positions)) in chosen:
                    added.append(f"theirs{position}")
                    client.put("k", f"{client.get_value('k').decode()}{added[-1]}\n")
                return action(*arguments, **options)

            return step

        def editor(filename):
            lines = Path(filename).read_text().splitlines()
            if "mine" not in lines:
                lines.insert(len(lines) if conflicts else 0, "mine")
            Path(filename).write_text("".join(f"{line}\n" for line in lines if line not in MARKS))

        monkeypatch.setattr(ClusterClient, "call", after_a_write(call))
        monkeypatch.setattr(click, "edit", after_a_write(editor))
        monkeypatch.setattr(click, "confirm", after_a_write(lambda *_, **__: True))
        client.put("k", "old\n")
        assert run(["--endpoints", etcd.url, "edit", "k"]) == 0
        assert sorted(client.get_value("k").decode().split()) == ["mine", "old", *added], chosen

    for chosen in combinations(range(8), 2):
        check(chosen)
