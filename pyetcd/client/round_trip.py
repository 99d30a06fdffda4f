"""`RoundTrip` measures how far away a cluster is, so that distance is not mistaken for a hang."""

import math

from pyetcd.base.system import real_time as time


class RoundTrip:
    """The shortest time in which any endpoint has responded."""

    def __init__(self) -> None:
        self._response_seconds = math.inf
        self._connecting_seconds = 0.0

    @property
    def seconds(self) -> float:
        """Before the first response, this is the time that connecting has taken, or else 0."""
        has_response = self._response_seconds < math.inf
        return self._response_seconds if has_response else self._connecting_seconds

    def note_connecting(self, started_at: float) -> None:
        self._connecting_seconds = time.monotonic() - started_at

    def note_response(self, started_at: float) -> None:
        self._response_seconds = min(self._response_seconds, time.monotonic() - started_at)
