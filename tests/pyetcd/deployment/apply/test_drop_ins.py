"""A plan names the systemd drop-ins that differ between the machines."""

from types import SimpleNamespace

import pytest

from pyetcd.deployment.apply import drop_ins
from pyetcd.deployment.apply.desired import UNIT_PATH
from pyetcd.deployment.apply.remote import Installed
from pyetcd.deployment.machines import parse_machines


@pytest.mark.parametrize(
    ("name", "digests", "expected"),
    [
        ("my limit.conf", "xx-", ""),
        ("my limit.conf", "x--", "my limit.conf is on 10.0.0.1, but not on 10.0.0.2;"),
        ("my limit.conf", "--x", "is on 10.0.0.3, but not on 10.0.0.1, 10.0.0.2;"),
        ("my limit.conf", "xy-", "is not the same"),
        ("backups.conf", "x-y", ""),
    ],
)
def test_only_differences_that_affect_a_member_are_named(name, digests, expected) -> None:
    machines = parse_machines(["a=10.0.0.1", "b=10.0.0.2", "former=10.0.0.3"])
    installed = {
        machine: Installed(
            {"drop-ins": f"{digest}  {UNIT_PATH}.d/{name}".encode()} if digest != "-" else {}
        )
        for machine, digest in zip(machines, digests, strict=True)
    }
    members = [(SimpleNamespace(machine=machine), None) for machine in machines[:2]]
    lines = drop_ins.describe(SimpleNamespace(installed=installed, reachable=members))
    assert [expected in line for line in lines] == ([True] if expected else [])
