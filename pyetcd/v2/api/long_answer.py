"""Sends long answers in pieces, as fast as the clients read."""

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
    """Send two pieces now, and the others as `send_pieces` does."""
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
    """Send pieces in later time slices, and then end the answer.

    `sources` register it with the stores whose data it keeps in memory, which can break it off.
    """
    readers: list[PastReader] = []
    rest = _then_release(pieces, readers)
    # Weak, because the stores must not keep an abandoned answer alive.
    find_rest = ref(rest)

    def interrupt(reason: str, seconds: float) -> None:
        if not must_give_way(seconds, is_stalled=stream.is_stalled):
            return
        stream.give_up(reason)
        # At once, because many new answers can begin before this one has its next time slice.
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
