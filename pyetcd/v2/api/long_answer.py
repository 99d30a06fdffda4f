"""Sends long answers in pieces, as fast as the clients read."""

from collections.abc import Generator, Iterator, Sequence
from itertools import chain
from weakref import ref

from pyetcd.http import Request, Stream
from pyetcd.scheduler import Scheduler, in_pieces
from pyetcd.server.readers import PastReader, Readable


def answer_in_pieces(
    scheduler: Scheduler,
    request: Request,
    status: int,
    head: bytes,
    pieces: Iterator[bytes],
    sources: Sequence[Readable] = (),
) -> None:
    """Send two pieces now, and the others in later time slices.

    If the pieces show the current state of some `sources`, each of these can break off the answer.
    """
    first, second = next(pieces, b""), next(pieces, None)
    if second is None:
        request.respond(status, head, first)
        return
    stream = request.start_stream(status, head)
    stream.write(first)
    readers: list[PastReader] = []
    rest = _then_release(chain((second,), pieces), readers)
    # Weak, because the stores must not keep an abandoned answer alive.
    find_rest = ref(rest)

    def interrupt(reason: str) -> None:
        stream.give_up(reason)
        # At once, because many new answers can begin before this one has its next time slice.
        if (it := find_rest()) is not None:
            it.close()

    readers += [source.add_reader(interrupt) for source in sources]
    send_pieces(scheduler, request, stream, rest)


def _then_release(
    pieces: Iterator[bytes], readers: list[PastReader]
) -> Generator[bytes, None, None]:
    yield from pieces
    for reader in readers:
        reader.release()


def send_pieces(
    scheduler: Scheduler, request: Request, stream: Stream, pieces: Iterator[bytes]
) -> None:
    """Send pieces in later time slices, and then end the answer."""
    stream.is_finite = True
    scheduler.add(in_pieces(pieces, stream, stream.write, stream.finish), request)
