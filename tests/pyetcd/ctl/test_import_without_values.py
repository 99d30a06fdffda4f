"""`get -w json` prints the same for keys with empty values as it does with --keys-only."""

from pathlib import Path

import pytest

from pyetcd.ctl.main import run
from pyetcd.testing import Server

pytestmark = pytest.mark.usefixtures("default_api")


@pytest.fixture
def command(etcd: Server, tmp_path: Path) -> list[str]:
    file = tmp_path / "keys.json"
    file.write_text('{"kvs": [{"key": "YQ=="}, {"key": "Yg=="}]}')
    return ["--endpoints", etcd.url, "import", str(file)]


def contents(etcd: Server) -> dict[str, bytes]:
    return {kv.key: kv.value for kv in etcd.client.get_prefix("").kvs}


def test_missing_keys_are_created_with_a_warning(
    etcd: Server, command: list[str], capfd: pytest.CaptureFixture[str]
) -> None:
    etcd.client.put("a", "")
    assert run(command) == 0
    assert contents(etcd) == {"a": b"", "b": b""}
    assert "Warning: the file lists keys without values" in capfd.readouterr().err


@pytest.mark.parametrize("key", "ab")
def test_existing_value_is_not_emptied(etcd: Server, command: list[str], capfd, key: str) -> None:
    etcd.client.put(key, "precious")
    assert run(command) == 128
    assert contents(etcd) == {key: b"precious"}
    assert f'would empty "{key}"' in capfd.readouterr().err
