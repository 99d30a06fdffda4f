"""Commands that read before they write never lose what another client writes in between."""

from pathlib import Path

import click
import pytest

from pyetcd.ctl.main import run
from pyetcd.ctl.v3 import copies
from tests.pyetcd.other_writes import OLD, SEQUENCES, write_all

pytestmark = pytest.mark.slow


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
