"""Rate-limited logging for events that clients can trigger at will."""

import logging
from collections.abc import Callable
from typing import Final

INTERVAL_SECONDS: Final = 10.0


class ThrottledLog:
    """Logs each kind of warning at most once per interval, and counts the suppressed ones."""

    def __init__(self, logger: logging.Logger, clock: Callable[[], float]) -> None:
        self._logger = logger
        self._clock = clock
        # Maps each format string to (earliest time to log it again, number of suppressed messages).
        self._kinds: dict[str, tuple[float, int]] = {}

    def warning(self, text: str, *arguments: object) -> None:
        """Log a warning, unless one with the same format string was logged recently."""
        now = self._clock()
        due, suppressed = self._kinds.get(text, (now, 0))
        if now < due:
            self._kinds[text] = due, suppressed + 1
            return
        self._kinds[text] = now + INTERVAL_SECONDS, 0
        suffix = f" ({suppressed} similar messages suppressed)" if suppressed else ""
        self._logger.warning(text + suffix, *arguments)
