"""Fills the archive's directory with the interpreter, the packages and the commands."""

import platform
import shutil
import subprocess
from pathlib import Path
from typing import Final

from scripts.archive.binaries import GLIBC_MINOR

SOURCES: Final = Path(__file__).parents[2]
_HERE: Final = Path(__file__).parent
_LOCK: Final = SOURCES / "pyetcd" / "deployment" / "constraints.txt"
# conda builds its prefix into the binaries, for example as the place of OpenSSL's configuration,
# modules and CAs. Whoever can create that directory would control them.
_BUILT_IN_PREFIX: Final = "/nonexistent"
# The parts of Python that a server does not need, or whose libraries have restrictive licences
_UNUSED: Final = (
    *("__pycache__", "site-packages", "config-3*", "ensurepip", "venv", "pydoc_data", "lib2to3"),
    *("test", "_test*", "_ctypes_test*", "_xx*", "xx*", "idlelib", "turtle*", "*tkinter*"),
    *("readline.*.so", "curses", "_curses*", "*sqlite3*", "dbm", "nis.*", "_crypt.*", "_uuid.*"),
)
# S3, and the services that provide credentials
_AWS_SERVICES: Final = ("s3", "signin", "sso", "sso-oidc", "sts")


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True, stdin=subprocess.DEVNULL)


def create_environment(environment: Path, python_version: str) -> None:
    """Install conda-forge's newest build of a Python version."""
    # The free-threaded builds, whose names end in "t", cannot load the same wheels.
    python = f"python={python_version}.*=*_cp{python_version.replace('.', '')}"
    run(
        *("env", f"CONDA_OVERRIDE_GLIBC=2.{GLIBC_MINOR}", "micromamba", "create", "--quiet"),
        *("--yes", f"--prefix={environment}", f"--relocate-prefix={_BUILT_IN_PREFIX}", "--no-pyc"),
        *("--override-channels", "--channel=conda-forge"),
        *(python, "pip", "libstdcxx", "patchelf"),
    )


def compile_wheel(environment: Path, directory: Path) -> Path:
    # The training runs members, which need the dependencies.
    run(*_pip(environment), "install", "--root-user-action=ignore", f"--requirement={_LOCK}")
    variables = "env", "PYETCD_COMPILE=1", "PYETCD_TRAIN=1", "PYETCD_AS_ETCD=1"
    run(*variables, *_pip(environment), "wheel", "--no-deps", f"--wheel-dir={directory}", SOURCES)
    (wheel,) = directory.glob("*.whl")
    return wheel


def add_python(root: Path, environment: Path) -> Path:
    """Copy the interpreter and its modules, and return the directory for other packages."""
    interpreter = (environment / "bin" / "python").resolve()
    modules = Path("lib", interpreter.name)
    shutil.copytree(environment / modules, root / modules, ignore=shutil.ignore_patterns(*_UNUSED))
    (root / "bin").mkdir()
    shutil.copy(interpreter, root / "bin" / "python")
    return root / modules / "site-packages"


def add_packages(site_packages: Path, environment: Path, wheel: Path) -> None:
    # Left to itself, pip would choose wheels for the glibc of this machine.
    minors = range(GLIBC_MINOR, 16, -1)
    tags = [*(f"manylinux_2_{minor}" for minor in minors), "manylinux2014", "linux"]
    run(
        *(*_pip(environment), "install", "--no-compile", "--root-user-action=ignore"),
        *(f"--platform={tag}_{platform.machine()}" for tag in tags),
        *("--only-binary=:all:", f"--constraint={_LOCK}", f"--target={site_packages}"),
        f"{wheel}[s3]",
    )
    shutil.rmtree(site_packages / "bin")
    for service in site_packages.glob("boto*/data/*"):
        if service.is_dir() and service.name not in _AWS_SERVICES:
            shutil.rmtree(service)
    for pattern in ("*.dist-info/direct_url.json", "botocore/cacert.pem"):
        for path in site_packages.glob(pattern):
            path.unlink()
    shutil.copy(_HERE / "certifi.py", site_packages)


def add_command(root: Path, name: str, module: str, function: str) -> None:
    (root / "libexec").mkdir(exist_ok=True)
    script = f"from {module} import {function}\n\nraise SystemExit({function}())\n"
    (root / "libexec" / name).write_text(script, "utf-8")
    launcher = (_HERE / "launcher.sh").read_text("utf-8")
    (root / name).write_text(launcher.replace("@NAME@", name), "utf-8")
    (root / name).chmod(0o755)
    (root / "bin" / name).symlink_to(Path("..", name))


def add_bytecode(root: Path) -> None:
    """Compile all modules, so that the result stays valid if copying changes the files' times."""
    run(
        *(root / "bin" / "python", "-I", "-B", "-m", "compileall", "-q", "-f", "-s", root),
        *("--invalidation-mode=checked-hash", root / "lib"),
    )


def _pip(environment: Path) -> tuple[str | Path, ...]:
    python = environment / "bin" / "python"
    return python, "-I", "-m", "pip", "--quiet", "--disable-pip-version-check"
