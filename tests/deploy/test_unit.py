"""The systemd unit, as systemd itself reads it."""

import os
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

UNIT = Path(__file__).parents[2] / "deploy" / "pyetcd.service"

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        shutil.which("systemd-analyze") is None,
        reason="systemd-analyze is missing: install systemd",
    ),
]


@pytest.fixture
def unit(tmp_path: Path) -> Path:
    """An enabled copy of the unit. It runs another program, because its own is not installed."""
    path = tmp_path / UNIT.name
    path.write_text(UNIT.read_text().replace("/opt/pyetcd/bin/pyetcd", shutil.which("true") or ""))
    (tmp_path / "multi-user.target.wants").mkdir()
    (tmp_path / "multi-user.target.wants" / UNIT.name).symlink_to(path)
    return path


def analyze(*arguments: str | Path, **variables: str) -> subprocess.CompletedProcess[str]:
    command = ["systemd-analyze", *arguments]
    return subprocess.run(command, env=os.environ | variables, capture_output=True, text=True)


def test_unit_is_valid_and_sandboxed(unit: Path) -> None:
    verified = analyze("verify", "--man=no", unit)
    assert [line for line in verified.stderr.splitlines() if unit.name in line] == []
    rated = analyze("security", "--offline=true", "--threshold=30", unit)
    assert rated.returncode == 0, rated.stdout + rated.stderr


def test_member_has_no_privileges_and_keeps_its_data_private() -> None:
    """The overall rating would tolerate the loss of any one of these."""
    required = """User=pyetcd NoNewPrivileges=yes CapabilityBoundingSet= ProtectSystem=strict
        ProtectHome=read-only PrivateTmp=yes UMask=0077 LimitCORE=0 StateDirectory=pyetcd
        EnvironmentFile=/etc/pyetcd.env RestartPreventExitStatus=0"""
    assert {*required.split()} <= {*UNIT.read_text().splitlines()}


def test_boot_does_not_wait_for_the_member_but_shutdown_does(unit: Path) -> None:
    # At this log level, systemd prints the dependencies that it has derived.
    variables = {"SYSTEMD_UNIT_PATH": f"{unit.parent}:", "SYSTEMD_LOG_LEVEL": "debug"}
    dump = analyze("verify", "--man=no", "multi-user.target", unit.name, **variables).stdout
    own = dump.partition(f"-> Unit {unit.name}:")[2]
    dependencies = set(re.findall(r"^\s+(\w+): (\S+\.target) \(", own, re.MULTILINE))
    assert dependencies >= {
        ("WantedBy", "multi-user.target"),
        ("After", "basic.target"),
        ("Conflicts", "shutdown.target"),
        ("Before", "shutdown.target"),
    }
    assert ("Before", "multi-user.target") not in dependencies
    # That would create a cycle with every enabled service that starts after the member.
    assert ("After", "multi-user.target") not in dependencies


@pytest.mark.parametrize(
    ("record", "starts"),
    [
        (None, True),
        ("", True),
        ("/data\t/\n/wal\t/proc\n/backups\t/proc", True),
        ("/data\t/pr\\x6fc", True),
        ("/data\t/\n/backups\t{missing}\n", True),
        ("{missing}/my data\t{missing}", False),
        ("/data\t/\n/wal\t{missing}\n/backups\t/\n", False),
    ],
)
def test_start_needs_the_recorded_volumes_except_that_of_the_backups(tmp_path, record, starts):
    (missing := tmp_path / "my volume").mkdir()
    if record is not None:
        (tmp_path / "mounts").write_text(record.format(missing=missing))
    (line,) = re.findall(r"^ExecStartPre=\+(.*)", UNIT.read_text(), re.MULTILINE)
    command = shlex.split(line.replace("$$", "$").replace("/etc/pyetcd", str(tmp_path)))
    variables = os.environ | {"ETCD_BACKUP_DIR": "/backups/"}
    done = subprocess.run(command, env=variables, capture_output=True, text=True)
    assert done.returncode == (0 if starts else 1)
    assert (f"belongs on {missing}, which is not mounted" in done.stderr) != starts
