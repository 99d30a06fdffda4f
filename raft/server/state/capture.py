"""Reads an application's state for a snapshot without blocking the event loop."""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from typing import Final, Self

from raft.errors import CaptureCancelled, CaptureFailed
from raft.types import StepSize

# How much one step reads before the event loop does other work, such as sending heartbeats.
_STEP_BYTES: Final[StepSize] = 256 * 1024
_STEP_CHUNKS: Final[StepSize] = 1_000


class Capture:
    """An iterator that reads ahead and buffers the chunks of one snapshot.

    No command can be applied until the last chunk has been read. Reading ahead keeps this pause
    short, because the next chunk is read without waiting for the previous one to reach the disk.
    """

    def __init__(self, chunks: Iterator[bytes], on_end: Callable[[], None]) -> None:
        """Start reading `chunks`.

        `on_end` is called in the event loop after the last chunk, unless `cancel` is called first.
        """
        self._chunks = chunks
        self._on_end = on_end
        self._read: deque[bytes] = deque()
        self._has_ended = False
        self._failure: CaptureFailed | None = None
        self._loop = asyncio.get_running_loop()
        self._next_step = self._loop.call_soon(self._step)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> bytes:
        if not self._read:
            self._read_next()
        if self._read:
            return self._read.popleft()
        raise self._failure or StopIteration

    def cancel(self) -> None:
        """Stop reading, because the chunks are no longer needed."""
        if not self._has_ended:
            # Make the iterator raise, or the truncated snapshot would look complete.
            self._failure = CaptureCancelled("the capture was stopped")
        self._has_ended = True
        self._next_step.cancel()

    def _step(self) -> None:
        size_bytes = 0
        for _ in range(_STEP_CHUNKS):
            size_bytes += self._read_next()
            if self._has_ended or size_bytes > _STEP_BYTES:
                break
        if not self._has_ended:
            self._next_step = self._loop.call_soon(self._step)

    def _read_next(self) -> int:
        """Buffer the next chunk, and return its size."""
        if self._has_ended:
            return 0
        try:
            chunk = next(self._chunks, None)
        except CaptureFailed as error:
            chunk, self._failure = None, error
        if chunk is not None:
            self._read.append(chunk)
            return len(chunk)
        self._has_ended = True
        self._next_step.cancel()
        self._next_step = self._loop.call_soon(self._on_end)
        return 0
