"""The limits on proposals in flight hold exactly, and again after each burst or outage."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from raft import ProposalDropped
from raft.server.requests.window import MAX_BYTES, MAX_PROPOSALS, Window
from tests.support.virtual_time import virtual

PATIENCE_SECONDS = 2


def open_window() -> Window:
    state: Any = SimpleNamespace(is_capturing=False, expire=lambda _: None)
    window = Window(state, PATIENCE_SECONDS, lambda: "")
    window.open()
    return window


@pytest.mark.parametrize("sizes", [[MAX_BYTES - 1, 1], [1] * MAX_PROPOSALS], ids=["bytes", "count"])
@virtual
async def test_each_burst_can_fill_the_window_exactly(sizes: list[int]) -> None:
    window = open_window()
    for _ in range(2):
        for size_bytes in sizes:
            await window.enter(size_bytes)
        waiting = asyncio.create_task(window.enter(1))
        await asyncio.sleep(1)
        assert not waiting.done()
        window.leave(1, answered=True)
        await waiting
        for size_bytes in sizes:
            window.leave(size_bytes, answered=True)


@virtual
async def test_waiting_proposals_get_the_full_timeout_in_each_outage() -> None:
    window, clock = open_window(), asyncio.get_running_loop().time
    for _ in range(2):
        await window.enter(MAX_BYTES)
        began_at = clock()
        with pytest.raises(ProposalDropped, match="no response from a quorum"):
            await window.enter(1)
        assert clock() - began_at == pytest.approx(PATIENCE_SECONDS, abs=0.1)
        window.leave(MAX_BYTES, answered=False)
