"""Keeps a member from starting empty while its data is in one of the usual other places."""

import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from pyetcd.base.system import probe
from pyetcd.base.system.files import is_mount_point
from pyetcd.server.startup.identity import BootstrapError

ROOT: Final = Path("/")
# The default data directory of our image, and the volume of Bitnami's
IMAGE_DATA_DIR: Final = "var/lib/pyetcd"
_BITNAMI: Final = "bitnami/etcd"
# The working directory of etcd's image and ours. Debian's etcd has its data below it.
_ETCD_HOME: Final = "var/lib/etcd"
_VOLUMES: Final = (_BITNAMI, _ETCD_HOME, "etcd-data")
# Other usual volumes of a container, which on a machine may hold anything
_OTHER_VOLUMES: Final = (IMAGE_DATA_DIR, "data", "etcd", "var/etcd")
# Directories that never hold the current data of a member
_IGNORED: Final = ("lost+found", "etcd-original", "set-aside", "member")
_DEPTH: Final = 3


def require_no_data_elsewhere(data_dir: Path) -> None:
    """Raise BootstrapError if a takeover was probably meant for another directory."""
    places = [data_dir, *(ROOT / name for name in _VOLUMES)]
    # The default data directory is NAME.etcd in the working directory.
    for parent in Path(), ROOT:
        try:
            places += sorted(probe.matching(parent, "*.etcd"))
        except OSError:
            places.append(parent)  # It is reported as a directory that cannot be read.
    if _is_in_image():
        places += [ROOT / name for name in _OTHER_VOLUMES]
    if data_dir.name == "member":
        places.append(data_dir.parent)
    advice = "to start without that data, turn off --take-over-data-dir"
    if refusal := _explain_data(data_dir, places, advice):
        raise BootstrapError(refusal)


def find_data_on_volumes(data_dir: Path) -> str:
    """Return advice if the image ignores a volume that may have data, or else ""."""
    advice = "to convert etcd's data, also set ETCD_TAKE_OVER_DATA_DIR=true"
    return _explain_data(data_dir, _ignored_volumes(data_dir), advice)


def find_unused_volume(data_dir: Path) -> str:
    """Return a warning if the image ignores a mounted volume, or else ""."""
    for volume in filter(is_mount_point, _ignored_volumes(data_dir)):
        return (
            f"the volume at {volume} is not used, because the data directory is {data_dir}; set"
            f" ETCD_DATA_DIR={volume / 'data' if volume == ROOT / _BITNAMI else volume}"
        )
    return ""


def keep_former_working_directory(data_dir: Path) -> None:
    """Find a volume whose relative path was meant for an image that worked in /.

    Raises OSError.
    """
    if data_dir.is_absolute() or not _is_in_image() or probe.exists(data_dir / "member"):
        return
    parts = [ROOT / path for path in (data_dir, *data_dir.parents)[:-1]]
    if probe.exists(ROOT / data_dir / "member") or any(map(is_mount_point, parts)):
        os.chdir(ROOT)


def _ignored_volumes(data_dir: Path) -> list[Path]:
    if data_dir != ROOT / IMAGE_DATA_DIR:
        return []
    return [ROOT / name for name in _VOLUMES] if _is_in_image() else [ROOT / _BITNAMI]


def _is_in_image() -> bool:
    try:
        return Path.cwd() == ROOT / _ETCD_HOME and probe.is_dir(ROOT / IMAGE_DATA_DIR)
    except FileNotFoundError:  # The working directory has been deleted.
        return False


def _explain_data(data_dir: Path, places: Iterable[Path], advice: str) -> str:
    """Return the refusal to start beside data in one of `places`, or "" if they have none."""
    found = [each for place in places for each in _find_data(place.absolute(), _DEPTH)]
    if not (found := [each for each in found if each[0] != data_dir.absolute()]):
        return ""
    path, is_readable = max(found, key=lambda each: each[1])
    what = f"the data in {path}" if is_readable else f"{path}, which this user cannot read"
    return (
        f"refusing to start empty in {data_dir.absolute()} beside {what}; set"
        f" ETCD_DATA_DIR={path} or --data-dir={path}, or data-dir in a --config-file; {advice}"
    )


def _find_data(directory: Path, depth: int) -> Iterator[tuple[Path, bool]]:
    """Yield each data directory with True, and each one that cannot be read with False."""
    try:
        names = sorted(os.listdir(directory))
        if "member" in names and _has_files(directory / "member"):
            yield directory, True
    except OSError as error:
        if not probe.means_absent(error):
            yield directory, False
        return
    for name in names:
        if depth and name not in _IGNORED and not name.startswith("."):
            yield from _find_data(directory / name, depth - 1)


def _has_files(member_dir: Path) -> bool:
    os.listdir(member_dir)  # Raises PermissionError even if the directory can be searched.
    has_log = any(probe.matching(member_dir / "wal", "*.wal"))
    return has_log or probe.exists(member_dir / "snap" / "db")
