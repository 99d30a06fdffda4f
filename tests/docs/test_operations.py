"""The pages on running a cluster are true, and so are the unit and the image that they use."""

import logging
import re
import subprocess
from pathlib import Path

import pytest

from pyetcd.base.system.log_outputs import JOURNAL
from pyetcd.config import parse
from pyetcd.version import PREVIOUS_RELEASE
from scripts.harness.page import Reader, blocks, manual_page
from scripts.harness.releases import RELEASES
from tests.docs.manual import CLUSTER, ROOT, commands, sections

UNIT = ROOT / "deploy" / "pyetcd.service"

pytestmark = pytest.mark.timeout(240)


@pytest.mark.slow
def test_installed_command_prints_its_version(reader: Reader) -> None:
    reader.read(manual_page("install.md"))


def test_rollback_installs_the_commit_of_the_previous_release() -> None:
    rollback = sections("upgrades.md")["Roll back or downgrade"]
    assert f"`{RELEASES[f'{PREVIOUS_RELEASE}.0']}` for {PREVIOUS_RELEASE}." in rollback
    assert f"pyetcd-{PREVIOUS_RELEASE}.0*" in commands(rollback)


def unit() -> dict[str, list[str]]:
    """Return the settings of the systemd unit in `deploy`."""
    text = UNIT.read_text()
    found: dict[str, list[str]] = {}
    for name, value in re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE):
        found.setdefault(name, []).append(value)
    return found


def test_systemd_restarts_the_member_until_its_address_exists() -> None:
    settings = unit()
    assert settings["Restart"] == ["on-failure"]
    assert int(settings["RestartSec"][0]) >= 5
    # No limit for the number of starts
    assert settings["StartLimitIntervalSec"] == ["0"]


def test_systemd_does_not_restart_a_removed_member() -> None:
    """It exits with 0 before `READY=1`, which is a failure for `Type=notify`."""
    assert unit()["RestartPreventExitStatus"] == ["0"]


def test_systemd_unit_starts_the_member_without_warnings(tmp_path: Path) -> None:
    script = next(block.text for block in blocks(CLUSTER) if block.language == "sh")
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True)
    lines = (tmp_path / "node1.env").read_text().splitlines() + unit()["Environment"]
    config = parse([], dict(line.split("=", 1) for line in lines))
    assert [note.text for note in config.notes if note.level >= logging.WARNING] == []
    # Otherwise each line has the priority "info".
    assert config.log_outputs == (JOURNAL,)


def test_container_examples_open_no_port_to_other_machines() -> None:
    page = manual_page("kubernetes.md") + (ROOT / "Containerfile").read_text()
    ports = re.findall(r"-p (\S+?:\d+) ", page)
    assert ports
    assert {port.rpartition(":")[0] for port in ports} == {"127.0.0.1:2379"}
    assert "--restart always" in page


def test_image_user_is_numeric() -> None:
    """Kubernetes refuses a name with `runAsNonRoot`."""
    text = (ROOT / "Containerfile").read_text()
    user, group = re.findall(r"^USER (\d+):(\d+)$", text, re.MULTILINE)[0]
    assert f"--uid {user} --gid {group} pyetcd" in text


def test_image_has_the_public_cas() -> None:
    """Python's images have them, unlike Debian's, and TLS without a CA file depends on them."""
    last_stage = (ROOT / "Containerfile").read_text().rpartition("\nFROM ")[2]
    assert last_stage.startswith("python:")
