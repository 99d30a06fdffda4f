"""Sends long answers in pieces, as fast as the clients read."""

from collections.abc import Iterator
from itertools import chain

from pyetcd.http import Request, Stream
from pyetcd.scheduler import Scheduler, in_pieces


def answer_in_pieces(
    scheduler: Scheduler, request: Request, status: int, head: bytes, pieces: Iterator[bytes]
) -> None:
    """Send two pieces now, and the others in later time slices."""
    first, second = next(pieces, b""), next(pieces, None)
    if second is None:
        request.respond(status, head, first)
        return
    stream = request.start_stream(status, head)
    stream.write(first)
    send_pieces(scheduler, request, stream, chain((second,), pieces))


def send_pieces(
    scheduler: Scheduler, request: Request, stream: Stream, pieces: Iterator[bytes]
) -> None:
    """Send pieces in later time slices, and then end the answer."""
    stream.is_finite = True
    scheduler.add(in_pieces(pieces, stream, stream.write, stream.finish), request)
