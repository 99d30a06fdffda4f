"""A planned move to machines whose memory cannot hold the whole history."""

import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from pyetcd.backup.reading import read_member
from pyetcd.ctl.restore import restore
from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.v3 import history_limits
from pyetcd.v3.store import Store
from raft import StorageConfig
from tests.pyetcd.backup.etcd_files import entries, write_database, write_log

FLAGS = "--bump-revision=0 --skip-hash-check --initial-cluster=a=http://a:1,b=http://b:1"


@pytest.mark.slow
@pytest.mark.parametrize("source", ["etcd/member/snap/db", "whole", "etcd"])
def test_members_of_one_cluster_get_the_same_history(tmp_path, monkeypatch, source):
    def move(source, name, mebibytes, directory, flag=""):
        monkeypatch.setattr(history_limits, "container_limit", lambda: mebibytes << 20)
        words = f"{source} {FLAGS} --name={name} --data-dir={directory} {flag}".split()
        result = CliRunner().invoke(restore, words, catch_exceptions=False)
        member = read_member(StorageConfig(Path(directory)))
        assert member.v3.revision == 31
        compacted = member.v3.store.compact_revision
        assert (f"revisions before {compacted} are compacted" in result.output) == (compacted > 0)
        assert ("history is too large" in result.output) == (compacted > 0)
        return member.identity.cluster_id, compacted, re.findall(r"--same-as \S+", result.output)

    monkeypatch.chdir(tmp_path)
    store = Store()
    for _ in range(30):
        store.put(PutRequest(b"key", bytes(100_000)))
    write_database(tmp_path / "etcd", store, raft_index=1)
    write_log(tmp_path / "etcd", entries(b""))
    move("etcd/member/snap/db", "a", 256, "whole")
    *large, [like_large] = move(source, "a", 256, "large")
    *small, [like_small] = move(source, "a", 56, "small")
    assert large[0] != small[0]
    assert large[1] == -1
    assert 12 <= small[1] <= 17
    assert list(move(source, "b", 256, "small2", like_small)[:2]) == small
    assert list(move(source, "b", 56, "large2", like_large)[:2]) == large
    # An ordinary restore discards the history, so a lack of memory does not affect it.
    result = CliRunner().invoke(restore, [source, "--skip-hash-check"])
    assert (result.exit_code, "history is too large" in result.output) == (0, False)
