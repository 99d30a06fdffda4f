"""A bad day: somebody spoils the keys of a shop. `pyetcdctl` alone tells who, and takes it back."""

import re
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final, TypeAlias

import pytest

from pyetcd.ctl.main import run
from pyetcd.server.commands import COMMAND_VERSION
from scripts.harness.processes import OTHER_SERVER, Cluster, Member, wait_for

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(240),
    pytest.mark.skipif(OTHER_SERVER, reason="etcd does not know who has changed keys"),
]

# Runs a command of a user at a member -> the lines that it prints
Ctl: TypeAlias = Callable[..., list[str]]

SHOP: Final = ("--prefix", "shop/")
CHANGE: Final = re.compile(r"(\d+)  (\d{4}-\d\d-\d\d \d\d:\d\d:\d\d)(?:, (\w+))?  (.*)")


@pytest.fixture
def ctl(capfd: pytest.CaptureFixture[str]) -> Ctl:
    """Run pyetcdctl as a user, and return the lines that it prints."""

    def command(member: Member, user: str, *args: str) -> list[str]:
        login = ["--user", f"{user}:pw"] if user else []
        capfd.readouterr()
        code = run(["--endpoints", member.client_url, *login, *args])
        printed = capfd.readouterr()
        assert code == 0, (args, printed.err)
        return printed.out.splitlines()

    return command


def history(ctl: Ctl, member: Member) -> list[tuple[str, str, str]]:
    """Return time, user and change for all changes in the shop."""
    lines = [CHANGE.fullmatch(line) for line in ctl(member, "ann", "history", *SHOP)]
    return [(match[2], match[3], match[4]) for match in lines if match is not None]


def test_damaged_folder_can_be_found_and_reverted(tmp_path: Path, ctl: Ctl) -> None:
    cluster = Cluster(
        tmp_path, flags=["-snapshot-count", "20", "-log-package-levels", "etcdserver=DEBUG"]
    )
    with cluster:
        first, second, third = cluster.members
        wait_for(
            lambda: f"all members understand commands of version {COMMAND_VERSION}" in first.log,
            30,
            "the version",
        )
        for user in ("root", "ann", "bob"):
            ctl(first, "", "user", "add", f"{user}:pw")
        ctl(first, "", "role", "add", "seller")
        ctl(first, "", "role", "grant-permission", "seller", "readwrite", *SHOP)
        for user, role in (("root", "root"), ("ann", "seller"), ("bob", "seller")):
            if user == "root":
                ctl(first, "", "role", "add", "root")
            ctl(first, "", "user", "grant-role", user, role)
        ctl(first, "", "auth", "enable")

        # In the morning, all is well.
        for key, value in (("price", "10"), ("stock", "7")):
            ctl(first, "ann", "put", f"shop/{key}", value)
        time.sleep(1.1)
        morning = time.strftime("%Y-%m-%dT%H:%M:%S")
        time.sleep(1.1)
        # Then Bob makes a mistake, and the leader fails.
        ctl(second, "bob", "put", "shop/price", "0")
        ctl(second, "bob", "del", "shop/stock")
        ctl(second, "bob", "put", "shop/sale", "yes")
        leader = cluster.leader()
        leader.kill()
        other = cluster.leader()
        # Enough writes for a snapshot, which the failed member needs then
        for number in range(60):
            ctl(other, "root", "put", "other", str(number))
        cluster.start()

        # Every member knows who has done it, and when.
        changes = history(ctl, first)
        assert [(user, change) for _, user, change in changes] == [
            ("ann", "PUT shop/price 10"),
            ("ann", "PUT shop/stock 7"),
            ("bob", "PUT shop/price 0"),
            ("bob", "DELETE shop/stock"),
            ("bob", "PUT shop/sale yes"),
        ]
        assert changes[1][0].replace(" ", "T") < morning < changes[2][0].replace(" ", "T")
        assert history(ctl, second) == history(ctl, third) == changes

        # What was it in the morning? Take it back, and look at it from another member.
        assert ctl(third, "ann", "get", "shop/price", "--at", morning) == ["shop/price", "10"]
        planned = ctl(third, "ann", "revert", *SHOP, "--to", morning, "--dry-run")
        assert planned == [
            *("put shop/price", "delete shop/sale", "put shop/stock"),
            "would change: 2 put, 1 deleted, 0 left out",
        ]
        *_, undo = ctl(third, "ann", "revert", *SHOP, "--to", morning)
        expected = ["shop/price", "10", "shop/stock", "7"]
        assert ctl(first, "ann", "get", *SHOP) == expected
        assert history(ctl, second)[-1][1] == "ann"

        # It was the wrong shop: the last line undoes it.
        # Its --user has no password, and would prompt for one.
        words = undo.removeprefix("to undo this: pyetcdctl ").split()
        ctl(second, "ann", *words, "--user=ann:pw")
        assert ctl(first, "ann", "get", *SHOP) == ["shop/price", "0", "shop/sale", "yes"]
