"""Generates a random ID for a member without data, and keeps it in a file until the log exists.

After a process crash, the member reuses the saved ID, which a new cluster may already include. A
saved ID has normally never been used, because the file is deleted before the member sends its first
message. Restoring a copy of the directory can bring the file back, however, so `auto.py` verifies
that the ID is unused.
"""

from random import Random
from typing import Final

from pyetcd.base.system import probe
from pyetcd.base.system.files import flush_directory, remove
from pyetcd.config import Config
from pyetcd.server.cluster.membership import MAX_EXACT_ID

NAME: Final = "new-member-id"


def saved_id(config: Config) -> int:
    """Return the ID saved by the previous start attempt, or 0 if there is none. Raises OSError."""
    if config.is_in_memory:
        return 0
    try:
        saved = int((config.data_dir / NAME).read_text())
    except FileNotFoundError, ValueError:
        return 0  # A crash can leave an empty file.
    return saved if 0 < saved <= MAX_EXACT_ID else 0


def draw_id(config: Config, random: Random) -> int:
    """Generate a random member ID, save it and return it. Raises OSError."""
    new_id = random.randint(1, MAX_EXACT_ID)
    if not config.is_in_memory:
        config.data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        (config.data_dir / NAME).write_text(f"{new_id}\n")
    return new_id


def forget_id(config: Config) -> None:
    """Durably delete the saved ID. Raises OSError."""
    if config.is_in_memory or not probe.exists(config.data_dir / NAME):
        return
    remove(config.data_dir / NAME)
    flush_directory(config.data_dir)
