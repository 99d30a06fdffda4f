"""`pyetcd apply` works with the previous release, and refuses older ones before any change."""

import subprocess

import pytest

from pyetcd.deployment.apply import check_settings
from pyetcd.version import PREVIOUS_RELEASE
from scripts.harness.releases import PREVIOUS, RELEASES, extract, interpreter
from tests.pyetcd.deployment.apply.lab import Lab, source

pytestmark = pytest.mark.slow

ADVICE = "first upgrade to 1.11 with the pyetcd apply of that release, or stop all members"


def install(lab: Lab, version: str) -> None:
    lab.deploy()
    for host in lab.world.hosts.values():
        if host.process is not None:
            host.program = host.process.program = host.program._replace(version=version)


def test_older_members_are_upgraded_only_once_all_have_stopped(lab: Lab) -> None:
    install(lab, "1.10.0")
    for host in lab.world.hosts.values():
        if host.process is not None:
            result = lab.fail(source("2.0.0"))
            assert ADVICE in result.output
            assert not [event for event in result.events if not event.startswith("status")]
            host.process = None
    assert ADVICE in lab.fail().output
    lab.apply(source("2.0.0"))
    assert lab.world.host(1).process.program.version == "2.0.0"


def test_previous_release_is_upgraded_and_rolled_back(lab: Lab) -> None:
    install(lab, PREVIOUS)
    for version in ("2.0.0", PREVIOUS, "2.0.0"):
        lab.apply(source(version))
        assert lab.world.host(1).process.program.version == version


@pytest.mark.parametrize(("release", "status"), [("1.10.0", 65), (PREVIOUS, 0)])
def test_older_program_is_not_installed(release: str, status: int) -> None:
    sources = extract(RELEASES[release]) or pytest.skip(f"git does not have release {release}")
    command = [*interpreter(sources), check_settings.__file__]
    done = subprocess.run(command, input="{}", capture_output=True, text=True)
    assert (done.returncode, "too old" in done.stderr) == (status, status != 0)
    assert check_settings.OLDEST == PREVIOUS_RELEASE
