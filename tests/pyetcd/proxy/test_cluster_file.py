"""Tests of the file in which a proxy stores the addresses of the members."""

from pathlib import Path

import pytest

from pyetcd.member.bootstrap import BootstrapError
from pyetcd.proxy.cluster_file import ClusterFile

URLS = ("http://a:1", "http://b:1")


def test_cluster_file_is_private_and_in_etcds_format(tmp_path: Path) -> None:
    file = ClusterFile(tmp_path / "data")
    assert file.read() is None
    file.write(("http://x:1",))
    file.write(URLS)
    assert file.read() == URLS
    assert file.path == tmp_path / "data" / "proxy" / "cluster"
    assert file.path.read_text() == '{"PeerURLs":["http://a:1","http://b:1"]}'
    assert [path.name for path in file.path.parent.iterdir()] == ["cluster"]
    assert file.path.stat().st_mode & 0o777 == 0o600
    assert file.path.parent.stat().st_mode & 0o777 == 0o700


def test_cluster_file_is_flushed_before_it_replaces_the_earlier_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file, during_flush = ClusterFile(tmp_path), []
    file.write(URLS)
    monkeypatch.setattr(
        "pyetcd.base.system.files.flush_file", lambda _: during_flush.append(file.read())
    )
    file.write(("http://x:1",))
    assert during_flush == [URLS]


@pytest.mark.parametrize(
    "text",
    ["", "{", "[]", "{}", '{"PeerURLs":"x"}', '{"PeerURLs":[]}', '{"PeerURLs":["x"]}', "[" * 9999],
)
def test_invalid_cluster_file_is_refused_with_advice(tmp_path: Path, text: str) -> None:
    file = ClusterFile(tmp_path)
    file.write(URLS)
    file.path.write_text(text)
    with pytest.raises(BootstrapError, match=r"proxy/cluster: .*; remove the file"):
        file.read()
