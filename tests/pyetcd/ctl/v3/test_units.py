"""The sizes and times of pyetcdctl accept units."""

import pytest

from pyetcd.ctl.main import run
from pyetcd.testing import Server


@pytest.mark.parametrize(
    ("line", "code", "output"),
    [
        ("lease grant 5m", 0, "granted with TTL(300s)"),
        ("lease grant 500ms", 128, "expected whole seconds"),
        ("-o extended set a b --ttl 1d", 0, "TTL: 86400"),
        ("lock a --ttl 1m true", 0, ""),
        ("put a b --ttl 1d --max-request-bytes 2MiB --command-timeout 1min", 0, "OK"),
        ("put a b --max-recv-bytes 2M", 1, "use 2MiB"),
    ],
)
def test_unit_is_parsed_or_explained(
    etcd: Server, capfd, line: str, code: int, output: str
) -> None:
    assert run(["--endpoints", etcd.url, *line.split()]) == code
    assert output in "".join(capfd.readouterr())
