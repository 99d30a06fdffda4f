"""Writes each large response at the client's pace, buffering at most one flow-control window."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from pyetcd.base.scheduler import Retry, Work
from pyetcd.base.step_size import StepSize
from pyetcd.http.outbox import Outbox
from pyetcd.http.reservation import Reservation
from pyetcd.protocol.messages import Message, Parts
from pyetcd.protocol.messages.parts import release_pins
from pyetcd.server.memory.readers import with_cleanup

# The number of bytes encoded per step: at most a millisecond of work
STEP_BYTES: Final[StepSize] = 256 << 10


def send_paced(
    outbox: Outbox,
    response: Message,
    work: Work,
    done: Callable[[], object],
) -> Work:
    """Run `work`, which sends `response`, as soon as memory is available for the response.

    Calls `done` afterwards, even if the stream is closed first.
    """
    if not outbox.has_room:
        yield outbox
    reservation = None
    if not isinstance(response, Parts):
        reservation = Reservation(outbox.account, 0, outbox, is_short=True)
    elif not response.is_reserved:
        size, is_short = response.collected_bytes, response.is_short
        reservation = Reservation(outbox.account, size, outbox, is_short=is_short)
    steps = _send_when_reserved(outbox, reservation, work)
    yield from with_cleanup(steps, partial(_release, response, reservation))
    done()


def _send_when_reserved(outbox: Outbox, reservation: Reservation | None, work: Work) -> Work:
    if reservation is not None and not reservation.acquire():
        yield Retry(reservation.acquire)
    if not outbox.is_closed:
        for reader in work:
            yield reader
            if outbox.is_closed:
                break


def _release(response: Message, reservation: Reservation | None) -> None:
    release_pins(response)
    if reservation is not None:
        reservation.release()


def write_paced(
    outbox: Outbox, pieces: Iterator[bytes], write: Callable[[list[bytes]], None]
) -> Work:
    """Write `pieces` in batches of at most a window, one batch per step."""
    batch: list[bytes] = []
    size = limit = 0
    for piece in pieces:
        if not batch:
            limit = min(STEP_BYTES, outbox.window_bytes())
        batch.append(piece)
        size += len(piece)
        if size >= limit or not piece:
            write(batch)
            batch, size = [], 0
            yield outbox
    write(batch)
