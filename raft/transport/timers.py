"""Lets periodic timers share their wake-ups, which cost an idle process more than their work."""


def aligned_delay(now: float, period: float) -> float:
    """Return the delay until the multiple of `period` that is closest to one period from `now`.

    Timers that use this delay fire together whenever their periods allow it.
    """
    return (round(now / period) + 1) * period - now
