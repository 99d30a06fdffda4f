"""The steps that `pyetcd init` prints work on members that run with `pyetcd start`."""

from pathlib import Path

import pytest

from scripts.harness.page import Reader
from tests.docs.manual import shell

pytestmark = [pytest.mark.slow, pytest.mark.timeout(120)]

MOVE = "pyetcd init move node1=127.0.0.9"


def start(number: int) -> str:
    return shell(f"# In terminal {number}:\npyetcd start cluster/node{number}")


@pytest.mark.parametrize(
    "size", [2, *(pytest.param(size, marks=pytest.mark.extended) for size in (1, 3))]
)
def test_member_moves_to_another_address(
    reader: Reader, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.setenv("PYETCDCTL_DIR", "cluster/admin")
    numbers = range(1, size + 1)
    members = " ".join(f"node{number}=127.0.0.{number}" for number in numbers)
    reader.read(
        shell(f"pyetcd init {members}")
        + "".join(map(start, numbers))
        + shell("pyetcdctl health --wait; pyetcdctl put message hello")
        + shell("id=$(pyetcdctl member list | grep node1 | cut -d, -f1)")
        + shell(f"if {MOVE} 2> advice; then exit 1; fi")
        + shell('grep "member update" advice | sed "s/ ID / $id /" | sh -e')
        + shell("# In terminal 1: press Ctrl-C")
        + shell(MOVE)
        + start(1)
        + shell("pyetcdctl health --wait; pyetcdctl member list | grep 127.0.0.9:2380")
        + shell("pyetcdctl --endpoints https://127.0.0.9:2379 get message | grep hello")
    )
