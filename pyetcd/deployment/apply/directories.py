"""Decides which of a member's directories need a repair, and which lack their volume. Does no I/O.

A missing directory may have been deleted, or may be on a volume that is not mounted. To tell these
apart, each machine records the mount point on which it has last had each directory. The systemd
unit reads that record too, and does not start the member without the volumes of its data and WAL.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import PurePosixPath
from typing import Final, NamedTuple

from pyetcd.deployment import InitError, settings
from pyetcd.deployment.apply.desired import (
    Desired,
    backup_location_of,
    data_dir_of,
    wal_dir_of,
)
from pyetcd.deployment.apply.remote import Installed
from pyetcd.deployment.layout import GENERATED_SETTINGS, HOME, SETTINGS
from pyetcd.deployment.settings import DEFAULT_BACKUP_DIR, Variables

# The name of the record in /etc/pyetcd. Each line has a directory, a tab and a mount point.
MOUNTS: Final = "mounts"


class Directory(NamedTuple):
    """What `directory` in steps.sh has found."""

    path: str
    # The path without symbolic links, and the mount point that it is on now
    resolved: str
    mount: str
    # "ok", "missing", "foreign" if its owner is wrong, or "read-only" for the running member.
    # It is "nowhere" instead of "missing" if its parent is missing or empty too.
    state: str

    @property
    def is_missing(self) -> bool:
        return self.state in ("missing", "nowhere")


def paths_of(variables: Variables) -> tuple[str, str, str]:
    """Return the directories of the data, the WAL and the backups, or "" where there is none."""
    backups = backup_location_of(variables)
    return data_dir_of(variables), wal_dir_of(variables), backups if backups.startswith("/") else ""


def find_repairs(desired: Desired, installed: Installed) -> list[Directory]:
    """Return the installed directories that are still wanted, but are unusable."""
    # An edit on the machine may name a directory that belongs to another program.
    own = _paths_in(installed, GENERATED_SETTINGS)
    return [
        found for found in _found(desired, installed) if found.state != "ok" and found.path in own
    ]


def describe_repair(directory: Directory) -> str:
    if directory.is_missing:
        return f"create the missing {directory.path}"
    if directory.state == "foreign":
        return f"correct the owner of {directory.path} and of all files in it"
    return f"make {directory.path} writable for the service"


def describe_unmounted(desired: Desired, installed: Installed) -> Iterator[tuple[str, bool]]:
    """Yield each problem, and whether it prevents changes, which would use another disk."""
    recorded = _recorded(installed)
    fstab = installed.text("fstab").splitlines()
    *required, _ = paths_of(desired.variables)
    for directory in _found(desired, installed):
        path, is_unusable = directory.path, directory.is_missing or directory.state == "foreign"
        is_unusable |= path in required and _lacks(directory, recorded.get(path, ""))
        if volume := next((mount for mount in fstab if _lacks(directory, mount)), ""):
            remedy = "if it is gone for good, remove it from /etc/fstab"
        elif _lacks(directory, volume := recorded.get(path, "")):
            remedy = f"if it is gone for good, delete /etc/pyetcd/{MOUNTS}"
        else:
            is_doubtful = path not in (*recorded, DEFAULT_BACKUP_DIR) and not _is_home(path)
            if (
                is_doubtful
                and directory.state == "nowhere"
                and path in _paths_in(installed, SETTINGS)
            ):
                remedy = "mount it, or else create the directory"
                yield f"{path} is missing, perhaps because its volume is too; {remedy}", True
            continue
        problem = f"{path} belongs on {_unescape(volume)}, which is not mounted"
        yield f"{problem}; mount it, or {remedy}", is_unusable


def record_mounts(desired: Desired, installed: Installed) -> str:
    """Return the machine's record, updated except for the volumes that are not mounted."""
    recorded, lines = _recorded(installed), []
    for directory in _found(desired, installed):
        mount = recorded.get(directory.path, "")
        if not _lacks(directory, mount) and not directory.is_missing:
            mount = directory.mount
        lines += [f"{directory.path}\t{mount}"] if mount else []
    return "\n".join(lines)


def _found(desired: Desired, installed: Installed) -> Iterator[Directory]:
    data, wal, backups = paths_of(desired.variables)
    for path, name in (data, "data"), (wal, "wal"), (backups, "backups"):
        # There is no report if the file system hangs.
        if len(fields := installed.text(f"{name}-directory").split("\n")) == 3:
            directory = Directory(path, *fields)
            # The member creates these itself.
            is_own = name != "backups" and directory.is_missing and _is_home(path)
            yield directory._replace(state="ok") if is_own else directory


def _is_home(path: str) -> bool:
    return PurePosixPath(path).is_relative_to(HOME)


def _paths_in(installed: Installed, file: str) -> tuple[str, ...]:
    """Return the directories that one of the machine's settings files names."""
    with suppress(InitError):  # Whatever adopts the settings reports that they are damaged.
        variables = settings.parse(installed.files.get(file, b""), file)
        return paths_of(variables) if variables else ()
    return ()


def _recorded(installed: Installed) -> dict[str, str]:
    lines = (line.partition("\t") for line in installed.text(MOUNTS).splitlines())
    return {path: mount for path, _, mount in lines}


def _lacks(directory: Directory, volume: str) -> bool:
    """Return whether a directory would be on a mount point below the one that it is on."""
    volume, mount = _unescape(volume), _unescape(directory.mount)
    is_inside = volume.startswith("/") and PurePosixPath(directory.resolved).is_relative_to(volume)
    return is_inside and PurePosixPath(mount) in PurePosixPath(volume).parents


def _unescape(mount: str) -> str:
    """Decode the bytes that findmnt escapes, such as separators and those outside its locale."""
    decoded = re.sub(rb"\\x([0-9a-f]{2})", lambda found: bytes([int(found[1], 16)]), mount.encode())
    return decoded.decode(errors="replace")
