"""Remembers that a member has left `--force-new-cluster` to another member.

A supervisor keeps restarting such a member with the flag. Without this record, the member would
force a second cluster as soon as the first one was down for a moment. Nor may it start without the
flag: several such members could revive the old cluster, and acknowledge writes that are then lost.
"""

from typing import Final

from pyetcd.base.system import probe
from pyetcd.base.system.files import remove, replace_file
from pyetcd.config import Config
from pyetcd.server.startup.identity import BootstrapError

_NAME: Final = "yielded"


class Yielded(BootstrapError):
    """Another member is forcing a new cluster, or has done so."""


def record_yield(config: Config, reason: Yielded) -> None:
    if not config.is_in_memory:
        replace_file(config.member_dir / _NAME, str(reason).encode())


def find_yield(config: Config) -> str:
    """Return the advice for a member that has yielded since its log was created, or else ""."""
    path = config.member_dir / _NAME
    if not probe.exists(path):
        return ""
    return (
        f"an earlier start was refused ({path.read_text('utf-8', 'replace')}); to use this"
        f" member's data anyway, stop any member that was forced for good, and delete {path}"
    )


def forget_yield(config: Config) -> None:
    if not config.is_in_memory:
        remove(config.member_dir / _NAME)
