"""Finds the revisions that `--auto-compaction-bytes` keeps, however old they are.

The flag counts what clients have written, not what those writes replaced. A deletion therefore
displaces nothing, however large it is, and can be reverted for as long as any other change. The
memory is still bounded: by the data at the oldest kept revision, plus the writes since then.
"""

from typing import Final

from pyetcd.base.scheduler import Steps
from pyetcd.base.step_size import StepSize
from pyetcd.v3.store import Store
from pyetcd.v3.store.version import OVERHEAD_BYTES

# The number of changes examined per step (about 1 ms of work)
_EXAMINED_CHANGES: Final[StepSize] = 2000


def start_of_recent_writes(store: Store, size: int) -> Steps[int]:
    """Return the newest revision that is followed by `size` bytes of writes, or 0 if none is."""
    history, pin = store.history, store.pin_history()
    first, last = history.positions_since(store.compact_revision)
    try:
        for end in range(last, first, -_EXAMINED_CHANGES):
            page = list(history.at_positions(max(end - _EXAMINED_CHANGES, first), end))
            for version in reversed(page):
                if not version.is_deletion:
                    size -= version.size
                if version.version == 1:
                    # A new key also counts for the tombstone that its deletion will leave.
                    size -= OVERHEAD_BYTES + len(version.key)
                if size <= 0:
                    return version.mod_revision - 1
            yield
        return 0
    finally:
        pin.release()
