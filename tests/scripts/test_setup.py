"""setup.py compiles only if it is told to, and then what exists."""

import re
import shutil
import subprocess
import sys
import tarfile
import zipfile
from configparser import ConfigParser
from pathlib import Path

import pytest

from pyetcd.version import VERSION
from scripts.compiler.modules import COMPILED
from tests.scripts.wheels import ROOT, make_wheel


def test_compiled_modules_have_no_lazy_imports() -> None:
    """mypyc would silently run them at once."""
    paths = [path for paths in COMPILED.values() for path in paths]
    assert [path for path in paths if "\nlazy " in (ROOT / path).read_text()] == []


def test_every_compiled_module_exists():
    """Otherwise the next build of a wheel fails."""
    listed = [path for paths in COMPILED.values() for path in paths]
    assert len(listed) > 1
    assert [path for path in listed if not (ROOT / path).is_file()] == []


def build_wheel(directory: Path, **variables: str) -> dict[str, str]:
    """Build a wheel and return its programs and entry points."""
    path = make_wheel(ROOT, directory, **variables)
    assert path.name.endswith("-py3-none-any.whl")  # no compiled modules
    with zipfile.ZipFile(path) as wheel:
        assert {"raft/consensus/core.py", "pyetcd/py.typed"} <= set(wheel.namelist())
        for name in ("install.sh", "pyetcd.service", "constraints.txt"):
            assert f"pyetcd/deployment/{name}" in wheel.namelist()
        name = next(name for name in wheel.namelist() if name.endswith("METADATA"))
        text = wheel.read(name).decode()
        assert "pyetcd is etcd in Python" in text
        assert re.findall(r"\]\((?!http).*", text) == []  # links that lead nowhere
        name = next(name for name in wheel.namelist() if name.endswith("entry_points.txt"))
        points = ConfigParser()
        points.read_string(wheel.read(name).decode())
    assert "pyetcd.pytest_plugin" in points["pytest11"]
    return dict(points["console_scripts"])


@pytest.mark.slow
def test_wheel_contains_the_sources_and_the_pyetcd_commands(tmp_path):
    programs = build_wheel(tmp_path)
    assert programs == {"pyetcd": "pyetcd.__main__:run_as_process", "pyetcdctl": "pyetcd.ctl:main"}


@pytest.mark.slow
def test_source_distribution_contains_the_compiler(tmp_path):
    program = "import sys, setuptools.build_meta as backend; backend.build_sdist(sys.argv[1])"
    sources = tmp_path / "sources"
    shutil.copytree(ROOT / "scripts" / "compiler", sources / "scripts" / "compiler")
    (sources / "pyetcd").mkdir()
    for name in ("setup.py", "pyproject.toml", "MANIFEST.in", "README.md", "pyetcd/version.py"):
        shutil.copy(ROOT / name, sources / name)
    subprocess.run([sys.executable, "-c", program, tmp_path], cwd=sources, check=True)
    with tarfile.open(next(tmp_path.glob("*.tar.gz"))) as archive:
        names = {name.partition("/")[2] for name in archive.getnames()}
    assert {"scripts/compiler/driver.py", "scripts/compiler/modules.py"} <= names


@pytest.mark.slow
@pytest.mark.extended
def test_etcd_command_aliases_are_installed_on_request(tmp_path):
    programs = build_wheel(tmp_path, PYETCD_AS_ETCD="1")
    assert programs["etcd"] == programs["pyetcd"]
    assert programs["etcdctl"] == programs["pyetcdctl"]
    assert programs["etcdutl"] == "pyetcd.ctl.utl:main"


@pytest.mark.slow
@pytest.mark.extended
def test_development_builds_have_distinct_versions(tmp_path):
    for name in ("setup.py", "pyproject.toml", "README.md", "pyetcd/version.py"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)

    def run(*command: str) -> str:
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
        return done.stdout.strip()

    def version() -> str:
        return run(sys.executable, "setup.py", "--version").splitlines()[-1]

    assert version() == VERSION
    run("git", "init")
    run("git", "-c", "user.name=a", "-c", "user.email=a", "commit", "--allow-empty", "-m", "a")
    assert version() == f"{VERSION}+g{run('git', 'rev-parse', '--short', 'HEAD')}"
    run("git", "tag", f"v{VERSION}")
    assert version() == VERSION
