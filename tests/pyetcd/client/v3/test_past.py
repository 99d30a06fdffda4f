"""The client shows who has changed keys, when, and takes them back."""

from datetime import UTC, datetime, timedelta

import pytest

from pyetcd.client import Client, Delete, Put
from pyetcd.testing import Server


@pytest.mark.slow
@pytest.mark.every_build
def test_history_has_times_and_users(etcd: Server) -> None:
    first = etcd.client.put("f/a", "1")
    etcd.client.put("f/b", "1")
    etcd.client.delete("f/a")
    found = etcd.client.history("f/a")
    assert [(change.kv.mod_revision, change.is_deletion, change.kv.value) for change in found] == [
        (first + 2, True, b""),
        (first, False, b"1"),
    ]
    assert found[0].time is not None
    assert abs(found[0].time - datetime.now(UTC)) < timedelta(minutes=1)
    assert [change.kv.key for change in etcd.client.history_prefix("f/", limit=2)] == ["f/a", "f/b"]
    etcd.client.user_add("root", "pw")
    etcd.client.role_add("root")
    etcd.client.user_grant_role("root", "root")
    etcd.client.auth_enable()
    with Client(etcd.url, username="root", password="pw") as root:
        root.put("f/a", "2")
        assert [change.user for change in root.history("f/a")] == ["root", "", ""]


def test_keys_can_be_reverted_to_a_point_in_time(etcd: Server) -> None:
    before = etcd.client.put("f/a", "1")
    assert etcd.client.revision_at(datetime.now(UTC)) == before
    etcd.client.put("f/a", "2")
    etcd.client.put("f/b", "2")
    done = etcd.client.revert_prefix("f/", before)
    assert (done.put, done.deleted, done.left_out, done.revision) == (1, 1, 0, before + 3)
    assert etcd.client.get_value("f/a") == b"1"
    etcd.client.revert("f/b", done.revision - 1)
    assert etcd.client.get_value("f/b") == b"2"
    with pytest.raises(LookupError, match="history starts at"):
        etcd.client.revision_at(datetime(2020, 1, 1, tzinfo=UTC))


def test_revert_keeps_and_reports_a_renamed_key_whose_old_name_is_in_use(etcd: Server) -> None:
    before = etcd.client.put("f/old", "precious")
    etcd.client.txn([], [Put("f/new", "precious"), Delete("f/old")])
    etcd.client.put("f/old", "default", ttl_seconds=60)
    assert etcd.client.revert_prefix("f/", before).left_out_keys == ("f/new", "f/old")
    assert etcd.client.get_value("f/new") == b"precious"


def test_revision_that_spans_three_pages_is_read_once(
    etcd: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pyetcd.v3.machine.past.MAX_ITEMS", 2)
    keys = [f"f/{number}" for number in range(8)]
    etcd.client.put(keys[0], "v")
    etcd.client.txn([], [Put(key, "v") for key in keys[1:-1]])
    etcd.client.put(keys[-1], "v")
    # The limit stops a client that requests the same page again and again.
    changes = etcd.client.history_prefix("f/", limit=20)
    assert [change.kv.key for change in changes] == keys[::-1]
