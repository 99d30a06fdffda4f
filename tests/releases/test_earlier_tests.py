"""The previous release's tests of the client, commands and libraries pass on these sources."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.harness.releases import PREVIOUS, RELEASES, ROOT
from tests.releases.offers import MODULES

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.timeout(1800)]

# The public modules, and those that tests need to run commands and to imitate a server
ALLOWED = re.compile(
    "|".join([*MODULES, r"pyetcd\.(client\.(errors|v3)|ctl\.main|(protocol|testing)\..*)"])
)
METHOD = "pyetcd/client/v3/test_blocking.py::test_method"
# By release, the tests that a deliberate change in the next one has outdated
CHANGED: dict[str, tuple[str, ...]] = {
    "1.10.0": (
        # These run for each of the client's methods, and miss that a new one is written by hand.
        f"{METHOD}_forwards_every_argument[register_service]",
        f"{METHOD}_has_the_same_parameters_and_a_docstring_of_its_own[register_service]",
        # These read the source, and do not expect type parameters in it.
        f"{METHOD}_has_the_same_parameters_and_a_docstring_of_its_own[settings]",
        f"{METHOD}_has_the_same_parameters_and_a_docstring_of_its_own[stm]",
        # Debian's uWSGI runs Python 3.11.
        "pyetcd/client/test_uwsgi_options.py",
    ),
}


def is_public(test: Path) -> bool:
    imported = re.findall(r"(?m)^(?:from|import) ((?:pyetcd|raft)\S*)", test.read_text())
    # The tests of the consensus core can reach its internals through their helpers.
    return test.parent.name != "consensus" and all(map(ALLOWED.fullmatch, imported))


@pytest.mark.parametrize("package", ["pyetcd/client", "pyetcd/ctl", "pyetcd/testing", "raft"])
def test_public_tests_of_the_previous_release_pass(package: str, tmp_path: Path) -> None:
    archive, checkout = tmp_path / "release.tar", tmp_path / "checkout"
    command = ["git", "archive", "-o", archive, RELEASES[PREVIOUS], ":!raft", ":!pyetcd"]
    if subprocess.run(command, cwd=ROOT).returncode:
        pytest.skip(f"git does not have release {PREVIOUS}")
    checkout.mkdir()
    subprocess.run(["tar", "-xf", archive], cwd=checkout, check=True)
    for name in ("raft", "pyetcd", "build"):
        (checkout / name).symlink_to(ROOT / name)
    tests = sorted(filter(is_public, (checkout / "tests" / package).rglob("test_*.py")))
    assert len(tests) > 5
    changed = [f"--deselect=tests/{test}" for test in CHANGED.get(PREVIOUS, ())]
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "-m", "not extended", *changed]
    environment = os.environ | {"PYTHONPATH": str(checkout)}
    assert subprocess.call([*command, *tests], cwd=checkout, env=environment) == 0
