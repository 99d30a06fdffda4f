"""Packed programs, other libraries with the same names, and names that have moved."""

import compileall
import runpy
import shutil
import subprocess
import sys
import zipapp
from importlib.resources import files
from pathlib import Path
from types import SimpleNamespace

import pytest

import pyetcd
import raft
from pyetcd.base.pyinstaller import hook_directories

SOURCES = Path(pyetcd.__file__).parent


def run(site: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run Python with the packages in a directory."""
    return subprocess.run(
        [sys.executable, "-P", *arguments],
        env={"PYTHONPATH": str(site)},
        capture_output=True,
        text=True,
        check=False,
    )


def install(site: Path) -> Path:
    """Install pyetcd into a directory, and return that of the package."""
    package = site / "pyetcd"
    package.mkdir()
    for path in SOURCES.iterdir():
        (package / path.name).symlink_to(path)
    return package


def record(site: Path, name: str, *paths: str) -> None:
    """Record that a distribution has installed some files, as pip does."""
    info = site / f"{name.replace('-', '_')}-1.0.dist-info"
    info.mkdir()
    (info / "METADATA").write_text(f"Name: {name}\nVersion: 1.0\n")
    (info / "RECORD").write_text("".join(f"{path},,\n" for path in paths))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("library", "package"), [("pyetcd", "pyetcd"), ("etcd-sdk-python", "pyetcd"), ("raft", "raft")]
)
def test_library_that_is_installed_last_is_named(
    tmp_path: Path, library: str, package: str
) -> None:
    install(tmp_path)
    record(tmp_path, "pyetcd-server", "pyetcd/__init__.py", "raft/__init__.py")
    record(tmp_path, "unrelated", "unrelated/client.py")
    (tmp_path / package).mkdir(exist_ok=True)
    paths = [f"{package}/__init__.py", f"{package}/client.py"]
    for path in paths:
        (tmp_path / path).unlink(missing_ok=True)
        (tmp_path / path).write_text("class Client: ...")
    record(tmp_path, library, *paths)
    imported = run(tmp_path, "-c", "from pyetcd.client import Client")
    last_line = imported.stderr.splitlines()[-1]
    assert last_line.startswith(f"ImportError: {tmp_path / package} has files of another library")
    assert f"pip uninstall {library} pyetcd-server." in last_line
    started = run(tmp_path, "-m", "pyetcd", "--version")
    assert (started.returncode, started.stderr) == (1, f"pyetcd: {last_line[13:]}\n")


@pytest.mark.slow
def test_program_of_a_library_that_was_installed_first_learns_of_the_conflict(
    tmp_path: Path,
) -> None:
    def error() -> str:
        return run(tmp_path, "-c", "import pyetcd; pyetcd.client()").stderr.splitlines()[-1]

    package = install(tmp_path)
    assert error() == "AttributeError: module 'pyetcd' has no attribute 'client'"
    (package / "client.py").write_text("def client(): ...")
    assert "pip has no record of it" in error()
    record(tmp_path, "etcd-sdk-python", "pyetcd/client.py")
    assert "pip uninstall etcd-sdk-python pyetcd-server." in error()


@pytest.mark.slow
@pytest.mark.every_build
def test_missing_standard_library_module_is_reported(tmp_path: Path) -> None:
    """Python is built without some modules if their libraries are not installed."""
    (tmp_path / "_ssl.py").write_text(
        "raise ModuleNotFoundError(\"No module named '_ssl'\", name='_ssl')"
    )
    started = run(tmp_path, "-m", "pyetcd", "--version")
    assert (started.returncode, started.stderr) == (
        1,
        "pyetcd: No module named '_ssl'; this Python was built without it, so use another one\n",
    )


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize("packed", [True, False], ids=["zipapp", "only bytecode"])
def test_program_runs_from_a_zipapp_or_from_bytecode_alone(tmp_path: Path, packed: bool) -> None:
    site = tmp_path / "site"
    for package in (pyetcd, raft):
        source = Path(package.__file__).parent
        shutil.copytree(source, site / source.name, ignore=shutil.ignore_patterns("__pycache__"))
    if packed:
        (site / "__main__.py").touch()
        zipapp.create_archive(site)
        site = site.with_suffix(".pyz")
    else:
        assert compileall.compile_dir(site, quiet=2, legacy=True, workers=0)
        for path in site.rglob("*.py"):
            path.unlink()
    version = run(site, "-m", "pyetcd", "--version")
    assert (version.returncode, version.stderr) == (0, "")
    assert "(uncompiled)" in version.stdout
    page = run(
        site,
        "-c",
        "import urllib.request as u; from pyetcd.testing import Server\n"
        "with Server() as etcd: print(u.urlopen(etcd.url + '/ui/app.js').read())",
    )
    assert "import" in page.stdout, page.stderr


def test_pyinstaller_hook_includes_the_web_ui_and_the_commands(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def name(package: str, subdir: str = "") -> list[Path]:
        return [Path(str(files(package) / subdir))]

    hooks = SimpleNamespace(collect_data_files=name, collect_submodules=name)
    monkeypatch.setitem(sys.modules, "PyInstaller.utils.hooks", hooks)
    (directory,) = hook_directories()
    found = runpy.run_path(f"{directory}/hook-pyetcd.py")
    page, monitoring, deployment = found["datas"]
    assert (deployment / "install.sh").is_file()
    assert (page / "index.html").is_file()
    assert (monitoring / "alerts.yaml").is_file()
    assert (found["hiddenimports"][0] / "main.py").is_file()
