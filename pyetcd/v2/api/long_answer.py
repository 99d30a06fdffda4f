"""Sends large responses in pieces, at the pace at which the client reads them."""

from collections.abc import Generator, Iterator, Sequence
from itertools import chain
from weakref import ref

from pyetcd.http import Request, StreamedResponse
from pyetcd.scheduler import Scheduler, in_pieces
from pyetcd.server.readers import AddReader, PastReader, must_give_way


def answer_in_pieces(
    scheduler: Scheduler,
    request: Request,
    status: int,
    head: bytes,
    pieces: Iterator[bytes],
    sources: Sequence[AddReader] = (),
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
    sources: Sequence[AddReader] = (),
) -> None:
    """Send the pieces in later time slices, and then finish the response.

    Each function in `sources` registers the response as a reader of one store, so that the store
    can abort the response if it keeps too much old data in memory.
    """
    readers: list[PastReader] = []
    rest = _then_release(pieces, readers)
    # Use a weak reference, so that the stores do not keep an abandoned response alive.
    find_rest = ref(rest)

    def interrupt(reason: str, seconds: float) -> None:
        if not must_give_way(seconds, is_stalled=stream.is_stalled):
            return
        stream.give_up(reason)
        # Free the data now, because many other responses may start before the scheduler resumes
        # this one and finds that it was aborted.
        if (it := find_rest()) is not None:
            it.close()

    readers += [add_reader(interrupt) for add_reader in sources]
    stream.is_finite = True
    scheduler.add(in_pieces(rest, stream, stream.write, stream.finish), request)


def _then_release(
    pieces: Iterator[bytes], readers: list[PastReader]
) -> Generator[bytes, None, None]:
    yield from pieces
    for reader in readers:
        reader.release()
