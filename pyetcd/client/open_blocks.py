"""`OpenBlocks` lets overlapping `with` blocks share a client, which the last of them closes."""

from contextlib import suppress

from pyetcd.client.forks import PerProcess


class OpenBlocks:
    """Counts the blocks that any task or thread of this process has entered."""

    def __init__(self) -> None:
        # A list, because `append` and `pop` are atomic
        self._blocks: PerProcess[list[None]] = PerProcess(list)

    def enter(self) -> None:
        self._blocks.get().append(None)

    def leave(self) -> bool:
        """Return whether no block remains open."""
        with suppress(IndexError):  # A forked child can leave a block that its parent entered.
            self._blocks.get().pop()
        return not self._blocks.get()
