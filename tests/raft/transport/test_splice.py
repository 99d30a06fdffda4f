"""A splice forwards data, back pressure and closes between two connections."""

import asyncio
from typing import Any
from unittest.mock import Mock

import pytest

from raft.transport.splice import Splice


class Side:
    """A connection that records what a splice does to it."""

    def __init__(self, unread: bytes = b"", *, is_tls: bool = False, is_lost: bool = False) -> None:
        self.transport = Mock(asyncio.Transport)
        self.transport.is_closing.return_value = False
        self.transport.can_write_eof.return_value = not is_tls
        self._unread = unread
        self._is_lost = is_lost

    def give_to(self, protocol: Any) -> None:
        self.protocol = protocol
        if self._is_lost:
            protocol.connection_lost(None)
        else:
            protocol.take_over(self.transport, self._unread)


def join(near: Any, far: Any) -> list[Splice]:
    splices: list[Splice] = []
    Splice((1, 2), near, far, splices)
    return splices


def test_data_that_arrived_before_the_splice_is_forwarded() -> None:
    near, far = Side(b"early"), Side()
    join(near, far)
    far.transport.write.assert_called_once_with(b"early")


def test_splice_stops_reading_while_the_other_side_cannot_keep_up() -> None:
    near, far = Side(), Side()
    join(near, far)
    far.protocol.pause_writing()
    near.transport.pause_reading.assert_called_once()
    far.protocol.resume_writing()
    near.transport.resume_reading.assert_called_once()


@pytest.mark.parametrize("is_near_lost", [False, True])
def test_connection_that_was_already_lost_aborts_the_other(is_near_lost: bool) -> None:
    lost, other = Side(is_lost=True), Side()
    assert (join(lost, other) if is_near_lost else join(other, lost)) == []
    other.transport.abort.assert_called()


def test_half_close_of_a_closing_connection_is_not_forwarded() -> None:
    near, far = Side(), Side()
    join(near, far)
    near.transport.is_closing.return_value = True
    assert not near.protocol.eof_received()


def test_closing_connection_is_not_used() -> None:
    """Using it would raise an error under uvloop."""
    near, far = Side(), Side()
    join(near, far)
    far.transport.is_closing.return_value = True
    near.protocol.data_received(b"late")
    assert not near.protocol.eof_received()
    far.transport.write.assert_not_called()
    far.transport.write_eof.assert_not_called()


@pytest.mark.parametrize("tls_side", [None, "near", "far"])
def test_half_close_is_forwarded_unless_either_side_uses_tls(tls_side: str | None) -> None:
    near, far = Side(is_tls=tls_side == "near"), Side(is_tls=tls_side == "far")
    join(near, far)
    stays_open = near.protocol.eof_received()
    assert stays_open == far.transport.write_eof.called == (tls_side is None)


def test_splice_closes_once_both_sides_have_half_closed() -> None:
    near, far = Side(), Side()
    splices = join(near, far)
    assert (near.protocol.eof_received(), far.protocol.eof_received()) == (True, False)
    far.protocol.connection_lost(None)
    assert (near.transport.close.called, near.transport.abort.called) == (True, False)
    near.protocol.connection_lost(None)
    assert splices == []
