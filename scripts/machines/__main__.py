"""Runs every routine task with `pyetcd apply` on virtual machines. See tests/faults.md."""

import argparse
import platform
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from scripts.harness.releases import extract
from scripts.machines import guests, image
from scripts.machines.administrator import Administrator, say
from scripts.machines.tasks import TASKS, install_old_release
from scripts.soak.namespaces import why_not

# The programs that are needed, and their packages in Debian
TOOLS: Final = {
    "debootstrap": "debootstrap",
    "git": "git",
    "mke2fs": "e2fsprogs",
    "qemu-system-x86_64": "qemu-system-x86",
    "ssh": "openssh-client",
}


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m scripts.machines", description=__doc__)
    parser.add_argument("--only", nargs="+", choices=TASKS, default=TASKS, help="the tasks to run")
    parser.add_argument("--compiled", action="store_true", help="install compiled wheels")
    flags = parser.parse_args()
    if reason := missing_prerequisite(is_compiled=flags.compiled):
        print(f"machines: {reason}", file=sys.stderr)
        return 2
    try:
        wheels = image.build(say, is_compiled=flags.compiled)
    except subprocess.CalledProcessError as error:
        print(f"{error.stdout}\nmachines: cannot build the image: {error}", file=sys.stderr)
        return 2
    directory = Path(tempfile.mkdtemp(prefix="machines-"))
    say(f"the folders, disks and consoles are in {directory}, and stay there if a check fails")
    run(Administrator(directory, guests.connect(directory), wheels), set(flags.only))
    shutil.rmtree(directory)
    say("passed")
    return 0


def missing_prerequisite(*, is_compiled: bool) -> str:
    if missing := [package for tool, package in TOOLS.items() if shutil.which(tool) is None]:
        return f"needs {', '.join(missing)} (apt-get install {' '.join(missing)})"
    if platform.machine() != "x86_64":
        return f"needs an x86_64 machine to prepare the guests' system, not {platform.machine()}"
    if is_compiled and sys.version_info[:2] != image.PYTHON_VERSION:
        version = ".".join(map(str, image.PYTHON_VERSION))
        return f"compiling needs the guests' Python {version}, not {platform.python_version()}"
    if extract(image.OLD_COMMIT) is None:
        return f"needs the commit {image.OLD_COMMIT} (git fetch --unshallow)"
    return why_not()


def run(admin: Administrator, names: set[str]) -> None:
    report = [f"{'task':14} commands  seconds  longest gap between writes"]
    try:
        if names != {"deploy"}:
            names.add("upgrade")
            install_old_release(admin)
        for name in TASKS:
            if name in names:
                report.append(measure(admin, name))
    except Exception:
        admin.save_journals()
        raise
    finally:
        print("\n".join(report), flush=True)
        for guest in admin.guests:
            guest.power_off()


def measure(admin: Administrator, name: str) -> str:
    say(f"======== {name}")
    admin.commands, admin.seconds, admin.writer.longest_gap_seconds = 0, 0.0, 0.0
    TASKS[name](admin)
    gap = admin.writer.longest_gap_seconds
    return f"{name:14} {admin.commands:8} {admin.seconds:8.0f}  {f'{gap:.0f} s' if gap else ''}"


if __name__ == "__main__":
    sys.exit(main())
