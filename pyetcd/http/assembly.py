"""Accounts for the memory of large messages while they are being encoded.

This module is not compiled, because a compiled generator that is dropped skips its `finally`.
"""

from collections.abc import Iterator

from pyetcd.http.outbox import Outbox
from pyetcd.scheduler import Work


class Assembly:
    """A large message that is encoded completely before it is sent, since its size comes first.

    When such messages take a 16th of the budget, they are completed one at a time. Otherwise,
    hundreds of half-finished ones could fill it.
    """

    def __init__(self, outbox: Outbox) -> None:
        self._outbox = outbox
        self._budget = outbox.account.budget
        self._size = 0

    @property
    def has_room(self) -> bool:
        """Whether it may encode the next part."""
        budget = self._budget
        if budget.assembler is self or self._outbox.is_closed:
            return True
        if not self._outbox.has_room:
            return False
        if budget.assembling <= budget.limit // 16:
            return True
        if budget.assembler is None:
            budget.assembler = self
        return budget.assembler is self

    def add(self, size: int) -> None:
        """Count an encoded part. The stream fails if its client has no room for it."""
        account, budget = self._outbox.account, self._budget
        if budget.used + size > budget.limit and account.used > budget.limit // 2:
            account.log_refusal(size)
            self._outbox.on_too_large()
        else:
            self._size += size
            account.add_assembling(size)

    def run(self, steps: Iterator[None]) -> Work:
        """Take the steps of an encoder that calls `add`, until its end or that of the stream."""
        try:
            yield self
            if not self._outbox.is_closed:
                for _ in steps:
                    yield self
                    if self._outbox.is_closed:
                        break
        finally:
            self._outbox.account.add_assembling(-self._size)
            if self._budget.assembler is self:
                self._budget.assembler = None
