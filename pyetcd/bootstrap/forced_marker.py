"""Remembers that the previous start had `--force-new-cluster`, to recognize a flag left in place.

The marker names the directory that it was written for, by inode and change time. A copy of the data
directory differs in those, so forcing it counts as a new recovery.
"""

from typing import Final

from pyetcd.config import Config

NAME: Final = "forced"


def was_forced(config: Config) -> bool:
    """Return whether this very directory was last started with the flag. Raises OSError."""
    path = config.data_dir / NAME
    return not config.is_in_memory and path.exists() and path.read_bytes() == _stamp(config)


def record_start(config: Config) -> None:
    """Record whether this start has the flag. Raises OSError."""
    if config.is_in_memory:
        return
    path = config.data_dir / NAME
    if config.force_new_cluster:
        path.write_bytes(_stamp(config))
    elif path.exists():
        path.unlink()


def _stamp(config: Config) -> bytes:
    status = (config.data_dir / "member").stat()
    return b"%d %d\n" % (status.st_ino, status.st_ctime_ns)
