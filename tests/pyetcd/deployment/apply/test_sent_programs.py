"""The programs that `pyetcd apply` sends to a machine, which may run an earlier release."""

import ast

import pytest

from pyetcd.deployment.apply.remote import read_program
from pyetcd.deployment.apply.restore import legacy_program

NAMES = "relay.py", "share.py", "check_settings.py", "check_backups.py"
PROGRAMS = {"legacy restore": legacy_program()} | {name: read_program(name) for name in NAMES}


@pytest.mark.parametrize("name", PROGRAMS)
def test_python_of_earlier_releases_can_parse_the_program(name: str) -> None:
    ast.parse(PROGRAMS[name], feature_version=(3, 11))
