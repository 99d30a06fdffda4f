"""The parts of the build that depend on environment variables. The rest is in pyproject.toml.

PYETCD_COMPILE=1 compiles the hot path with mypyc; without it, pyetcd runs as plain Python.
PYETCD_TRAIN=1 adds profile-guided optimization to that, as the Linux archive does.
PYETCD_AS_ETCD=1 also installs the programs under etcd's names.

Compilation is optional because it needs a C compiler. Editable installs are never compiled, so that
they always run the latest edits. The work is done in scripts/compiler.
"""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from setuptools import setup


def is_set(variable):
    return os.environ.get(variable, "0") not in ("", "0")


def description():
    """Return the README for a package index, which cannot show the repository's other files."""
    text = Path("README.md").read_text("utf-8").partition("\n## Documentation")[0]
    text = re.sub(r"!\[[^]]*\]\([^)]*\)\n*", "", text)
    return re.sub(r"\[([^]]+)\]\((?!http)[^)]*\)", r"\1", text)


def version():
    """Return the version, plus the commit unless it is the tagged release: 1.1.0+g1a2b3c4."""
    if (released := Path("PKG-INFO")).exists():
        return re.search("^Version: (.+)", released.read_text("utf-8"), re.MULTILINE)[1]
    number = re.search('VERSION: Final = "(.+)"', Path("pyetcd/version.py").read_text("utf-8"))[1]
    if not Path(".git").exists():
        return number  # a source archive
    command = ["git", "log", "-1", "--format=%h %D", "--decorate-refs=refs/tags"]
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=True)
        commit, _, tags = done.stdout.strip().partition(" ")
    except (OSError, subprocess.CalledProcessError):
        return number
    return number if f"tag: v{number}" in tags.split(", ") else f"{number}+g{commit}"


def compilation(directory):
    """Return the arguments of `setup` that compile the hot path in `directory`."""
    # A build's isolated environment does not have the sources on its path.
    sys.path.insert(0, str(Path(__file__).parent))
    from scripts.compiler.driver import ParallelBuild, TrainedBuild, extensions

    command = TrainedBuild if is_set("PYETCD_TRAIN") else ParallelBuild
    return {"ext_modules": extensions(directory), "cmdclass": {"build_ext": command}}


PROGRAMS = {"pyetcd": "pyetcd.__main__:run_as_process", "pyetcdctl": "pyetcd.ctl:main"}
if is_set("PYETCD_AS_ETCD"):
    PROGRAMS |= {
        "etcd": PROGRAMS["pyetcd"],
        "etcdctl": PROGRAMS["pyetcdctl"],
        "etcdutl": "pyetcd.ctl.utl:main",
    }
compiles = is_set("PYETCD_COMPILE")
# Build in a fresh directory, because setuptools would include stale modules from an earlier build.
with tempfile.TemporaryDirectory() as build:
    setup(
        version=version(),
        long_description=description(),
        long_description_content_type="text/markdown",
        # pip installs this only for the duration of the build.
        setup_requires=["mypy==2.5.0"] if compiles else [],
        entry_points={
            "console_scripts": [f"{name} = {main}" for name, main in PROGRAMS.items()],
            "pytest11": ["pyetcd.pytest_plugin = pyetcd.pytest_plugin"],
            "pyinstaller40": ["hook-dirs = pyetcd.base.pyinstaller:hook_directories"],
        },
        options={"build": {"build_base": build}},
        **(compilation(build) if compiles and "bdist_wheel" in sys.argv else {}),
    )
