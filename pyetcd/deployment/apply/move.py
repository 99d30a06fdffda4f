"""Finds the old cluster's last write in the stopped members' data directories, for a planned move.

The directories are compared on this machine, which is the only one that has all of them.
"""

import shutil
import tarfile
from pathlib import Path, PurePosixPath
from tempfile import TemporaryFile
from typing import IO

from pyetcd.backup.move import LogEnd, find_complete, read_log_end
from pyetcd.deployment import settings
from pyetcd.deployment.apply.desired import data_dir_of, wal_dir_of
from pyetcd.deployment.apply.remote import StepFailed
from pyetcd.deployment.apply.rollout import Rollout
from pyetcd.deployment.apply.sources import folder_for


def fetch_logs(rollout: Rollout, parent: Path) -> list[LogEnd]:
    """Copy the members' data into `parent`, and describe the intact directories."""
    ends = []
    for machine, installed in rollout.survey.installed.items():
        if "pyetcd.env" not in installed.files:
            continue
        # The folder may already name other directories.
        variables = settings.parse(installed.files["pyetcd.env"], f"{machine.host}:/etc/pyetcd.env")
        member = f"{data_dir_of(variables)}/member"
        folders = {"snap": f"{member}/snap", "wal": wal_dir_of(variables) or f"{member}/wal"}
        copy = parent / folder_for(machine)
        rollout.say(f"Fetching the data of {machine.name} from {machine.host}")
        for name, folder in folders.items():
            with TemporaryFile() as archive:
                rollout.remotes[machine].run("send_files", folder, download=archive)
                _extract(archive, ".", copy / "member" / name)
        if (end := read_log_end(copy)) is not None:
            ends.append(end)
    return ends


def choose_source(ends: list[LogEnd], *, is_resumed: bool) -> Path | None:
    """Return the data directory that certainly has the last write, if there is one."""
    if is_resumed:
        # An interrupted run may have replaced a quorum's data with the state that it had verified.
        for end in ends:
            if end.is_moved_copy:
                return end.directory
        ends = [end for end in ends if end.origin == end.cluster_id]
    complete = find_complete(ends)
    return None if complete is None else complete.directory


def require_last_write(ends: list[LogEnd], restored: IO[bytes], parent: Path) -> None:
    """Raise StepFailed if a member has later writes than the `restored` data."""
    copy = parent / "restored"
    for folder in ("snap", "wal"):
        _extract(restored, f"member/{folder}", copy / "member" / folder)
    if (moved := read_log_end(copy)) is None:
        raise StepFailed("the restored data directory is unreadable")
    for end in ends:
        has_more = any(own > new for own, new in zip(end.revisions, moved.revisions, strict=True))
        if end.origin == moved.origin and has_more:
            raise StepFailed(
                f"{end.directory.name} has later writes than the source; to move the members' own"
                " data, pass only --restore --bump-revision 0; to discard those writes, omit"
                " --bump-revision 0"
            )


def _extract(archive: IO[bytes], folder: str, target: Path) -> None:
    """Copy the regular files in one folder of an archive, which may be empty."""
    target.mkdir(parents=True)
    archive.seek(0)
    if not tarfile.is_tarfile(archive):
        return
    with tarfile.open(fileobj=archive, mode="r|*") as entries:
        for entry in entries:
            path = PurePosixPath(entry.name)
            content = entries.extractfile(entry) if entry.isfile() else None
            if content is not None and path.parent == PurePosixPath(folder):
                with (target / path.name).open("wb") as file:
                    shutil.copyfileobj(content, file)
