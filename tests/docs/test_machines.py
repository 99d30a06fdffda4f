"""The machines on which the manual's commands run behave like real ones."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.docs.administrator import Administrator
from tests.docs.machines import Machines

pytestmark = pytest.mark.slow


def keep_open(call: str) -> str:
    """Return a command that opens a socket, and leaves it to a process in the background."""
    program = f"import os, signal, socket; s = socket.{call}; os.fork() or signal.pause()"
    return f'{sys.executable} -c "{program}" >/dev/null 2>&1'


def test_destroyed_machine_is_silent_despite_an_unfinished_connection(
    admin: Administrator, machines: Machines
) -> None:
    probe = "timeout 1 bash -c '< /dev/tcp/10.0.0.1/1'"
    machines.boot("10.0.0.2")
    admin.on("10.0.0.2", keep_open("create_server(('', 2380))"))
    admin.on("10.0.0.1", keep_open("create_connection(('10.0.0.2', 2380))"))
    machines.change_address("10.0.0.2", "10.0.0.12")
    assert "refused" in admin.fail(probe)
    machines.destroy("10.0.0.1")
    assert "refused" not in admin.fail(probe)


@pytest.mark.extended
def test_each_task_that_make_test_machines_accepts_selects_a_scenario() -> None:
    tasks = """upgrade rollback setting password client renew revoke rotate add remove move replace
        lost-folder old-folder colleague bad-setting small-quota full-disk crashing jump-host reboot
        lost-mounts repair lost-quorum point-in-time total-loss uninstall deploy"""
    collect = [
        sys.executable,
        "-m",
        "pytest",
        "--collect-only",
        "-q",
        "-m",
        "systemd",
        "tests/docs",
    ]
    lines = subprocess.check_output(collect, cwd=Path(__file__).parents[2], text=True).splitlines()
    names = [line.partition("::")[2] for line in lines]
    for task in tasks.replace("-", "_").split():
        found = [name for name in names if task in name]
        # `make` leaves out the scenarios with the archive unless the task is one of theirs.
        assert any(("archive" in name) == (task == "deploy") for name in found), task
