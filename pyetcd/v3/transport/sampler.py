"""Picks a bounded sample of the messages that a member exchanges with its clients.

A quiet member samples every message. A busy one takes about `_SAMPLES_PER_SECOND` samples and
weights them to make up for the skipped messages. Skipping a message costs only a subtraction.
Larger messages are more likely to be picked, so rare large responses are not missed.

The alternative, a table that counts every request by user, address and key prefix, would make reads
much more expensive, and clients could grow it without limit. Sampling also allows keys to be
grouped afterwards by prefixes of any depth.
"""

import math
from collections.abc import Callable
from random import Random
from typing import Any, Final, TypeAlias

_SAMPLES_PER_SECOND: Final = 200
# During a burst, the sampling rate is reduced each time this many samples have been taken.
_BURST_SAMPLES: Final = 300
_BURST_FACTOR: Final = 8
_UNIT_BITS: Final = 10
_NEVER: Final = 1 << 60

# A callback for each sample. It receives the call, its request (or None), and the number of
# requests, received bytes and sent bytes that the sample stands for.
Record: TypeAlias = Callable[[Any, Any, float, float, float], None]


class Sampler:
    """Picks messages at random. Sampling starts with the first call to `next_second`."""

    def __init__(self, record: Record | None = None) -> None:
        self._record = record
        self._random = Random(0)
        # Each unit (a kibibyte of a message) is picked with a probability of 1 / `_interval`.
        self._interval = 1
        self._units_left = _NEVER
        # Totals for the current second
        self._samples = 0
        self._estimated_units = 0

    def count(self, call: object, request: object, size: int, is_request: bool) -> None:
        """Count `size` bytes of a request or of its response, and take a sample if one is due."""
        self._units_left -= 1 + (size >> _UNIT_BITS)
        if self._units_left <= 0:
            self._sample(call, request, size, is_request)

    def next_second(self) -> None:
        """Adapt the sampling rate to the traffic of the past second."""
        self._interval = max(1, self._estimated_units // _SAMPLES_PER_SECOND)
        self._samples = self._estimated_units = 0
        self._draw()

    def _sample(self, call: object, request: object, size: int, is_request: bool) -> None:
        weight = 1 / (1 - math.pow(1 - 1 / self._interval, 1 + (size >> _UNIT_BITS)))
        self._estimated_units += self._interval
        self._samples += 1
        if self._samples % _BURST_SAMPLES == 0:
            self._interval *= _BURST_FACTOR
        self._draw()
        if self._record is None:
            return
        if is_request:
            self._record(call, request, weight, weight * size, 0.0)
        else:
            self._record(call, request, 0.0, 0.0, weight * size)

    def _draw(self) -> None:
        """Choose a random gap to the next sample. A fixed gap could always hit the same client."""
        self._units_left = 1
        if self._interval > 1:
            gap = math.log(1 - self._random.random()) / math.log(1 - 1 / self._interval)
            self._units_left += int(gap)
