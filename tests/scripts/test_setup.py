"""setup.py compiles only if it is told to, and then what exists."""

import os
import re
import shutil
import subprocess
import sys
import venv
import zipfile
from configparser import ConfigParser
from importlib.metadata import distribution
from pathlib import Path

import pytest

from pyetcd.testing import Server
from pyetcd.version import VERSION

ROOT = Path(__file__).parents[2]


def test_every_compiled_module_exists():
    """Otherwise the next build of a wheel fails."""
    listed = re.findall(r'"(\w+/[\w/]+\.py)"', (ROOT / "setup.py").read_text())
    assert len(listed) > 1
    assert [path for path in listed if not (ROOT / path).is_file()] == []


def pip(*arguments: str | Path, **variables: str) -> None:
    """Run pip without a network."""
    command = [sys.executable, "-m", "pip", "--quiet", *arguments]
    subprocess.run(command, check=True, env=os.environ | {"PIP_NO_INDEX": "1"} | variables)


def make_wheel(source: Path, directory: Path, **variables: str) -> Path:
    options = ["--no-deps", "--no-build-isolation", "--wheel-dir", directory]
    pip("wheel", *options, source, **variables)
    (path,) = directory.iterdir()
    with zipfile.ZipFile(path) as wheel:
        files = {name.partition(".dist-info/")[2]: name for name in wheel.namelist()}
        assert wheel.read(files["licenses/LICENSE"]) == (ROOT / "LICENSE").read_bytes()
        assert len(wheel.read(files["METADATA"]).partition(b"\n\n")[2]) > 200  # the description
    return path


def build_wheel(directory: Path, **variables: str) -> dict[str, str]:
    """Build a wheel and return its programs and entry points."""
    path = make_wheel(ROOT, directory, **variables)
    assert path.name.endswith("-py3-none-any.whl")  # no compiled modules
    with zipfile.ZipFile(path) as wheel:
        assert {"raft/consensus/core.py", "pyetcd/py.typed"} <= set(wheel.namelist())
        for name in ("install.sh", "pyetcd.service"):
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
    assert programs == {"pyetcd": "pyetcd.__main__:main", "pyetcdctl": "pyetcd.ctl:main"}


@pytest.mark.slow
def test_etcd_command_aliases_are_installed_on_request(tmp_path):
    programs = build_wheel(tmp_path, PYETCD_AS_ETCD="1")
    assert programs["etcd"] == programs["pyetcd"]
    assert programs["etcdctl"] == programs["pyetcdctl"]
    assert programs["etcdutl"] == "pyetcd.ctl.utl:main"


@pytest.mark.slow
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


PROGRAM = """
import asyncio, raft, raft.lab, raft.sim
from raft.testing import Cluster, virtual_time

class Counter:
    total = 0
    def apply(self, command):
        self.total += int(command)
        return self.total
    def capture(self):
        return [b"%d" % self.total]
    def restore(self, chunks):
        self.total = int(b"".join(chunks))

@virtual_time
async def main():
    async with Cluster(Counter) as cluster:
        print(await cluster.servers[1].propose(b"5"))

main()
"""


CLIENT = """
import sys
from importlib import import_module
from pkgutil import walk_packages
import pyetcd.client
for module in walk_packages(pyetcd.client.__path__, "pyetcd.client."):
    import_module(module.name)
with pyetcd.client.Client(sys.argv[1]) as client:
    client.put("k", "v")
    with client.lock("l"):
        print(client.get_value("k"))
"""


def new_environment(directory: Path, *names: str) -> Path:
    """Return the Python of an environment that has copies of some distributions."""
    venv.create(directory)
    (packages,) = directory.glob("lib/python*/site-packages")
    for name in names:
        for file in distribution(name).files or ():
            if ".." not in file.parts:
                (packages / file).parent.mkdir(exist_ok=True, parents=True)
                shutil.copy(file.locate(), packages / file)
    return directory / "bin" / "python"


def run_program(python: Path, program: str, *arguments: str) -> str:
    command = [python, "-c", program, *arguments]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


@pytest.mark.slow
@pytest.mark.timeout(240)
def test_raft_package_runs_in_a_fresh_environment_with_or_without_pyetcd(tmp_path):
    python = new_environment(tmp_path / "environment", "msgpack", "mypy_extensions")
    # pip fails if another dependency is missing.
    pip("--python", python, "install", make_wheel(ROOT / "raft", tmp_path / "raft"))
    assert run_program(python, PROGRAM) == "5\n"
    both = make_wheel(ROOT, tmp_path / "pyetcd")
    pip("--python", python, "install", "--no-deps", both)
    pip("--python", python, "uninstall", "--yes", "pyetcd-raft")
    assert run_program(python, PROGRAM) == "5\n"
    pip("--python", python, "install", *(tmp_path / "raft").iterdir())
    pip("--python", python, "uninstall", "--yes", "pyetcd-server")
    assert run_program(python, PROGRAM) == "5\n"


@pytest.mark.slow
def test_client_package_runs_in_a_fresh_environment(tmp_path):
    python = new_environment(tmp_path / "environment", "aiohappyeyeballs", "dnspython")
    pip("--python", python, "install", make_wheel(ROOT / "pyetcd" / "client", tmp_path / "client"))
    with Server() as etcd:
        assert run_program(python, CLIENT, etcd.url) == "b'v'\n"
