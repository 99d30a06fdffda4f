"""Replaces the data of all members with a backup. Their earlier data is set aside, not deleted."""

import tarfile
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import IO, Final, NamedTuple

from pyetcd.config.security import IN_MEMORY
from pyetcd.deployment import InitError, settings
from pyetcd.deployment.apply.desired import Desired, is_s3
from pyetcd.deployment.apply.plan import Step
from pyetcd.deployment.apply.remote import StepFailed, pack
from pyetcd.deployment.apply.rollout import Rollout
from pyetcd.deployment.folders import ClusterFolder

MOVE: Final = "--bump-revision=0"


class Backup(NamedTuple):
    """What to restore."""

    # S3 URLs, and files or directories on this machine; by default, the members' own locations
    locations: list[str]
    # Flags for `pyetcdctl snapshot restore`
    flags: list[str]
    description: str
    # The value of TZ with which a machine shows times as the administrator does
    time_zone: str

    @property
    def moves_own_data(self) -> bool:
        """Whether this is a planned move for which no source or earlier state was requested."""
        return not self.locations and self.flags == [MOVE]

    @property
    def plan(self) -> str:
        if self.moves_own_data:
            return "All members are stopped, and a new cluster continues from their last write"
        return (
            "First, the backup is tested. Then all members are stopped, and their data is replaced"
            f" with {self.description}"
        )


def check_restore(members: list[Desired], backup: Backup) -> None:
    """Raise InitError if the members' settings rule out this restore."""
    has_backups = any(member.backup_location for member in members)
    if not (backup.locations or has_backups or backup.moves_own_data):
        raise InitError(
            f"the members have no {settings.BACKUP_DIR}; pass the backup's location to --restore"
        )
    urls = [*filter(is_s3, backup.locations)]
    if urls and not is_s3(_restorer(members).backup_location):
        raise InitError(
            f"cannot restore {urls[0]}, because a machine has S3 support only if its"
            f" {settings.BACKUP_DIR} is in S3; set that, or download the backups and pass their"
            " directory to --restore"
        )
    for desired in members:
        if desired.value("ETCD_DATA_DIR") == IN_MEMORY:
            raise InitError(
                f"cannot restore {desired.machine.name}, because its ETCD_DATA_DIR is {IN_MEMORY};"
                " set it to a directory"
            )


def restore(rollout: Rollout, folder: ClusterFolder, steps: list[Step], backup: Backup) -> None:
    """Stop all members, restore the backup, and start them. Raises InitError."""
    survey, say = rollout.survey, rollout.say
    rollout.prepare(steps)
    is_running = any(installed.service.is_running for installed in survey.installed.values())
    if is_running and not backup.moves_own_data:
        # A planned move is refused while the old cluster is running.
        flags = [flag for flag in backup.flags if flag != MOVE]
        try:
            _create_data_directories(rollout, backup._replace(flags=flags), None)
        except (StepFailed, OSError) as error:
            raise InitError(f"cannot restore: {error}; no member was stopped") from None
    # Only once the members have stopped do the backups include their last writes.
    for machine in survey.installed:
        say(f"Stopping {machine.name}")
        rollout.remotes[machine].run("stop")
    with TemporaryFile() as data_directories:
        try:
            if MOVE in backup.flags:
                _move(rollout, backup, data_directories, is_resumed=folder.state.is_restoring)
            else:
                _create_data_directories(rollout, backup, data_directories)
        except (InitError, OSError, tarfile.TarError) as error:
            for machine, installed in survey.installed.items():
                was_in_use = installed.service.is_enabled or installed.service.is_running
                if was_in_use and not folder.state.is_restoring:
                    say(f"Starting {machine.name} again")
                    with suppress(StepFailed):
                        rollout.remotes[machine].run("start")
            raise InitError(f"cannot restore: {error}; this run has not changed any data") from None
        # Members with the old and the new data must never start together.
        folder.state.is_restoring = True
        folder.save()
        for desired in survey.desired:
            machine = desired.machine
            say(f"Giving {machine.name} the restored data")
            rollout.install(machine, "stop")
            rollout.remotes[machine].run(
                "place", machine.name, desired.data_dir, desired.wal_dir, upload=data_directories
            )
    for machine in survey.former:
        if machine in survey.installed:
            rollout.uninstall(machine)
    folder.state.is_restoring = False
    folder.save()
    machines = [desired.machine for desired in survey.desired]
    for machine in machines:
        rollout.remotes[machine].run("start")
    rollout.await_cluster(machines, machines)
    say("The restore is finished, and the cluster is serving the restored data.")


def _restorer(members: list[Desired]) -> Desired:
    """Return the member whose machine restores the backup: the first with access to S3, if any."""
    return max(members, key=lambda member: is_s3(member.backup_location))


def _move(rollout: Rollout, backup: Backup, output: IO[bytes], *, is_resumed: bool) -> None:
    """Write an archive of data directories that have the stopped members' last write."""
    # Import lazily, because this loads the whole server.
    from pyetcd.deployment.apply.move import choose_source, fetch_logs, require_last_write

    with TemporaryDirectory() as copies:
        ends = fetch_logs(rollout, Path(copies))
        if backup.moves_own_data and (source := choose_source(ends, is_resumed=is_resumed)):
            rollout.say(f"The data of {source.name} includes the last write")
            backup = backup._replace(locations=[str(source)])
            _create_data_directories(rollout, backup, output, "is_complete=yes")
            return
        _create_data_directories(rollout, backup, output)
        if ends:
            require_last_write(ends, output, rollout.survey.desired[0].machine.name, Path(copies))


def _create_data_directories(
    rollout: Rollout, backup: Backup, output: IO[bytes] | None, *variables: str
) -> None:
    """Write an archive of the restored data directories. Without `output`, only try to."""
    first = _restorer(rollout.survey.desired)
    with TemporaryFile() as backups:
        urls = _gather(rollout, backup, backups)
        rollout.say(f"{'Restoring' if output else 'Testing the backup'} on {first.machine.name}")
        rollout.remotes[first.machine].run(
            "restore" if output else "try_restore",
            *(f"{name}={text}" for name, text in first.environment.items() if _is_for_s3(name)),
            f"TZ={backup.time_zone}",
            *variables,
            "--",
            *_cluster_flags(first),
            *backup.flags,
            *urls,
            upload=backups,
            download=output,
        )


def _gather(rollout: Rollout, backup: Backup, archive: IO[bytes]) -> list[str]:
    """Append all directories and files with backups to `archive`, and return the S3 URLs."""
    pack({}, archive)
    urls = {*filter(is_s3, backup.locations)}
    for number, location in enumerate(backup.locations, 1):
        if location not in urls:
            _append(Path(location).resolve(), f"backups/{number}-", archive)
    if not backup.locations:
        own = {member.machine.name: member.backup_location for member in rollout.survey.desired}
        shared = rollout.survey.desired[0].backup_location
        # A former machine may have the only backups, for example before a move to new machines.
        for machine in rollout.survey.installed:
            location = own.get(machine.name, shared)
            if is_s3(location):
                urls.add(location)
            elif location:
                rollout.say(f"Fetching the backups in {location} from {machine.host}")
                name = f"{machine.name}@{str(machine.host).replace(':', '.')}"
                rollout.remotes[machine].run("send_backups", location, name, download=archive)
    return sorted(urls)


def _append(path: Path, prefix: str, archive: IO[bytes]) -> None:
    """Append a file or directory with a prefix to its name, following symbolic links."""

    def skip_loop(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        # A restored data directory has a link to itself.
        source = path.parent / entry.name.removeprefix(prefix)
        return None if source.parent.resolve().is_relative_to(source.resolve()) else entry

    with tarfile.open(fileobj=archive, mode="w|", dereference=True) as part:
        part.add(path, prefix + path.name, filter=skip_loop)


def _cluster_flags(desired: Desired) -> list[str]:
    flags = [f"--initial-cluster={desired.value(settings.MEMBER_LIST)}"]
    if token := desired.value(settings.TOKEN):
        flags.append(f"--initial-cluster-token={token}")
    # For a single member, --data-dir is its own directory instead of the parent.
    is_alone = "," not in desired.value(settings.MEMBER_LIST)
    return [*flags, f"--data-dir=restored/{f'{desired.machine.name}.etcd' if is_alone else ''}"]


def _is_for_s3(variable: str) -> bool:
    return variable.startswith("AWS_") or variable.lower().endswith("_proxy")
