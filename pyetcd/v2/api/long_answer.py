"""Sends large responses in pieces, at the pace at which the client reads them."""

from collections.abc import Callable, Iterator, Sequence
from itertools import chain

from pyetcd.base.scheduler import Scheduler, Work, in_pieces
from pyetcd.http import Request, StreamedResponse
from pyetcd.server.memory.readers import Pin, must_give_way


def answer_in_pieces(
    scheduler: Scheduler,
    request: Request,
    status: int,
    head: bytes,
    pieces: Iterator[bytes],
    sources: Sequence[Callable[[], Pin]] = (),
) -> None:
    """Send a single piece as an ordinary response, or several pieces as a streamed response."""
    first, second = next(pieces, b""), next(pieces, None)
    if second is None:
        request.respond(status, head, first)
        return
    stream = request.start_stream(status, head)
    stream.write(first)
    send_pieces(scheduler, request, stream, chain((second,), pieces), sources)


def send_pieces(
    scheduler: Scheduler,
    request: Request,
    stream: StreamedResponse,
    pieces: Iterator[bytes],
    sources: Sequence[Callable[[], Pin]] = (),
) -> None:
    """Send the pieces in later time slices, and then finish the response.

    Each function in `sources` pins one store, so that the store can abort the response if it keeps
    too much old data in memory.
    """
    rest = (piece for piece in pieces)

    def interrupt(reason: str, seconds: float) -> None:
        if must_give_way(seconds, is_stalled=stream.is_stalled):
            stream.give_up(reason)
            # Free the data now, because many other responses may start before the scheduler resumes
            # this one and finds that it was aborted.
            release()

    def release() -> None:
        rest.close()
        for pin in pins:
            pin.release()

    def send() -> Work:
        try:
            yield from in_pieces(rest, stream, stream.write, stream.finish)
        finally:
            release()

    pins = [source() for source in sources]
    for pin in pins:
        pin.interrupt = interrupt
    stream.is_finite = True
    scheduler.add(send(), request)
