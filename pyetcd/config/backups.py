"""The flags for scheduled and continuous backups."""

from importlib.util import find_spec
from pathlib import Path
from typing import Final, NamedTuple

from pyetcd.config.command_line import ConfigError, Settings
from pyetcd.parsers.backup_location import S3Url, parse_backup_location

# The shortest intervals allowed for full and for continuous backups
MIN_SECONDS: Final = 1.0
MIN_CHANGES_SECONDS: Final = 0.1
S3_EXTRA_MISSING: Final = "s3:// requires boto3; install it with: pip install 'pyetcd-server[s3]'"


class BackupConfig(NamedTuple):
    """Where and how often a member saves backups, and how many it keeps."""

    directory: Path | S3Url
    interval_seconds: float
    # How many recent full backups to keep, along with their change files; 0 keeps everything.
    max_files: int
    max_daily: int = 0
    max_weekly: int = 0
    # How often changes are saved between full backups; 0 disables continuous backup.
    changes_seconds: float = 0


def read_backups(settings: Settings, data_dir: Path) -> BackupConfig | None:
    text = settings.text("backup-dir")
    if not text:
        return None
    if settings.text("proxy") != "off":
        raise ConfigError("--backup-dir: a proxy has no data; set the flag on the members")
    seconds = settings.seconds("backup-interval")
    if seconds < MIN_SECONDS:
        raise ConfigError(f"--backup-interval {seconds:g}s is too short; use a duration such as 1h")
    changes_seconds = settings.seconds("backup-changes-interval")
    if changes_seconds and changes_seconds < MIN_CHANGES_SECONDS:
        raise ConfigError(
            f"--backup-changes-interval {changes_seconds:g}s is too short; use a duration such as"
            " 3s, or 0 to disable continuous backup"
        )
    try:
        location = parse_backup_location(text)
    except ValueError as error:
        raise ConfigError(f"--backup-dir: {error}") from None
    if isinstance(location, S3Url):
        if find_spec("boto3") is None:
            raise ConfigError(f"--backup-dir: {S3_EXTRA_MISSING}")
    elif location.absolute().is_relative_to(data_dir.absolute()):
        settings.warn(
            f"--backup-dir {text} is in --data-dir {data_dir}, so both would be lost together;"
            " use a directory on another disk"
        )
    return BackupConfig(
        location,
        seconds,
        settings.number("max-backups"),
        settings.number("max-daily-backups"),
        settings.number("max-weekly-backups"),
        changes_seconds,
    )
