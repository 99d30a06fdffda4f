"""The lock file pins every runtime dependency. If one of these tests fails, run `make lock`."""

import re
import tomllib
from collections.abc import Iterable, Iterator
from importlib.metadata import distribution
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[2]
LOCK = "pyetcd/deployment/constraints.txt"
LINES = [line for line in (ROOT / LOCK).read_text().splitlines() if not line.startswith("#")]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
EXTRAS = PROJECT["optional-dependencies"]
RUNTIME = PROJECT["dependencies"] + EXTRAS["s3"]


def applicable(lines: Iterable[str], **environment: str) -> Iterator[tuple[str, Requirement]]:
    for requirement in map(Requirement, lines):
        if not requirement.marker or requirement.marker.evaluate({"extra": "", **environment}):
            yield canonicalize_name(requirement.name), requirement


def locked_versions(**environment: str) -> dict[str, str]:
    pins = applicable(LINES, **environment)
    return {name: str(pin.specifier).removeprefix("==") for name, pin in pins}


def test_lock_file_has_only_exact_versions_and_no_index_address() -> None:
    assert [line for line in LINES if not re.fullmatch(r"[\w.-]+==[\w.]+( ; [^/]+)?", line)] == []


@pytest.mark.parametrize("python", ["3.15", "3.16"])
@pytest.mark.parametrize("system", ["linux", "darwin"])
def test_lock_file_covers_and_satisfies_pyproject(python: str, system: str) -> None:
    environment = {"python_version": python, "python_full_version": f"{python}.0"}
    environment |= {"sys_platform": system, "platform_machine": "x86_64"}
    locked = locked_versions(**environment)
    assert {name for name, _ in applicable(RUNTIME, **environment)} <= locked.keys()
    everything = RUNTIME + [line for extra in EXTRAS.values() for line in extra]
    for name, requirement in applicable(everything, **environment):
        assert name not in locked or locked[name] in requirement.specifier, requirement


def test_no_upper_bound_holds_back_an_application() -> None:
    assert {bound.operator for line in RUNTIME for bound in Requirement(line).specifier} == {">="}


def test_intel_macs_do_not_hold_back_other_systems() -> None:
    mac, linux = (
        locked_versions(sys_platform=system, platform_machine="x86_64")
        for system in ("darwin", "linux")
    )
    assert {name for name in linux if linux[name] != mac[name]} == {"bcrypt", "cryptography"}


def test_locked_versions_are_installed_and_need_nothing_else() -> None:
    locked = locked_versions()
    needed: set[str] = set()
    pending = [*applicable(RUNTIME)]
    while pending:
        name, requirement = pending.pop()
        assert name in locked
        assert locked[name] in requirement.specifier, requirement
        if name not in needed:
            needed.add(name)
            installed = distribution(name)
            if installed.version != locked[name]:
                # CI turns this into a failure.
                pytest.skip(f"{name} {locked[name]} is missing: install with --constraint {LOCK}")
            pending += applicable(installed.requires or ())
    assert needed == locked.keys()


@pytest.mark.parametrize("path", ["Containerfile", ".ci/run"])
def test_image_and_ci_install_the_locked_versions(path: str) -> None:
    text = (ROOT / path).read_text().replace("\\\n", "")
    (command,) = re.findall("pip install .*", text)
    assert re.search(rf"--constraint \S*{LOCK} ", command)
