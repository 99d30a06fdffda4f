"""Unconfirmed frames are repeated on the next stream, and none is delivered twice."""

from itertools import permutations, product

from raft.transport.resend import MAX_BACKLOG_BYTES, Backlog, Tallies, Tally

FRAMES = [b"first", b"second", b"third"]


def open_stream(tallies: Tallies) -> Tally:
    tally = Tally()
    tallies.add(tally)
    return tally


def frames_to_resend(tally: Tally, confirmed: int) -> list[bytes]:
    backlog = Backlog()
    for frame in FRAMES:
        backlog.add(frame)
    backlog.confirm(tally.stream_id, confirmed)
    return backlog.take()


def test_only_unconfirmed_frames_are_resent() -> None:
    """The last receipt is from a faulty peer, which confirms more frames than were sent."""
    assert [len(frames_to_resend(Tally(), count)) for count in range(5)] == [3, 2, 1, 0, 0]


def test_bytes_are_counted_even_if_their_frames_are_no_longer_kept() -> None:
    size, backlog, tally = MAX_BACKLOG_BYTES // 2, Backlog(), Tally()
    for _ in range(4):
        backlog.add(bytes(size))
    for arrived in range(5):
        backlog.confirm(tally.stream_id, arrived)
        assert backlog.unconfirmed_bytes == (4 - arrived) * size


def test_frame_is_delivered_once_whichever_stream_carries_it_first() -> None:
    tallies = Tallies()
    old, new = open_stream(tallies), open_stream(tallies)
    assert tallies.accept(old, b"first") == b"first"
    resent = frames_to_resend(old, confirmed=0)
    assert [tallies.accept(new, frame) for frame in resent] == [b"", b"second", b"third"]
    assert [tallies.accept(old, frame) for frame in FRAMES[1:]] == [b"", b""]


def test_receiver_forgets_old_streams() -> None:
    tallies = Tallies()
    oldest, *_, previous, current = (open_stream(tallies) for _ in range(100))
    assert tallies.accept(current, frames_to_resend(oldest, confirmed=0)[0]) == b""
    assert tallies.accept(current, frames_to_resend(previous, confirmed=0)[0]) == b"first"


def test_frame_that_is_resent_twice_is_delivered_once_in_any_order_of_the_streams() -> None:
    for arrived, order in product(range(4), permutations(range(3))):
        for confirmed in range(arrived + 1):
            tallies, backlog = Tallies(), Backlog()
            streams = [open_stream(tallies) for _ in order]
            delivered = [tallies.accept(streams[0], frame) for frame in FRAMES[:arrived]]
            second = [*frames_to_resend(streams[0], confirmed), b"fourth"]
            for frame in second:
                backlog.add(frame)
            backlog.confirm(streams[1].stream_id, 0)
            carried = [FRAMES[arrived:], second, backlog.take()]
            for number in order:
                delivered += [tallies.accept(streams[number], frame) for frame in carried[number]]
            assert [*filter(None, delivered)] == [*FRAMES, b"fourth"]
            assert backlog.take() == []


def test_frames_are_not_resent_if_the_receiver_could_not_recognize_them() -> None:
    backlog = Backlog()
    backlog.add(b"before the first receipt")
    assert backlog.take() == []
