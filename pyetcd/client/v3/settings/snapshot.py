"""The keys of a prefix at one revision, and how to tell which of two such copies is newer."""

from dataclasses import dataclass, field

from pyetcd.base.system import real_time as time


@dataclass(frozen=True, slots=True)
class Snapshot:
    # The keys are relative to the prefix.
    values: dict[str, str] = field(repr=False)
    revision: int
    # On the wall clock, when its process began the linearizable read from which it has followed the
    # keys, and when it received this revision
    loaded_at: float
    received_at: float

    def supersedes(self, saved: Snapshot) -> bool:
        """Return whether this is newer than a snapshot that another process may have taken.

        Revisions alone cannot tell, because a restore takes them back, and neither can times,
        because a watch may lag. But a linearizable read sees everything that anyone has received
        before it, and processes that followed the keys at the same time have the same history.
        """
        has_clock_gone_back = saved.received_at > time.time() or self.received_at < self.loaded_at
        if self.loaded_at > saved.received_at or has_clock_gone_back:
            return True
        return self.received_at >= saved.loaded_at and self.revision > saved.revision
