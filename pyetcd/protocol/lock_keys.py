"""Recognizes the keys with which programs hold or wait for a lock, a semaphore or a leadership."""

import re
from typing import Final

# The last segment of a candidate's key: [read-|slotsN-]LEASE[-TOKEN]
SEGMENT: Final = re.compile(
    rb"(?:(?P<reader>read)-|slots(?P<limit>[0-9]{1,19})-)?(?P<lease>-?[0-9a-f]+)(?:-[0-9a-f]+)?"
)


def is_lock_key(key: bytes, lease: int) -> bool:
    """Return whether a key is named for its own lease, as those of candidates are."""
    _, slash, segment = key.rpartition(b"/")
    parts = SEGMENT.fullmatch(segment)
    return bool(lease and slash and parts and parts["lease"] == b"%x" % lease)
