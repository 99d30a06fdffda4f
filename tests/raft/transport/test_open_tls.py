"""How tracked connections are closed and forgotten."""

import asyncio

import pytest

from raft.transport.open_tls import SPREAD_SECONDS, OpenTransports
from tests.virtual_time import virtual


class Transport(asyncio.Transport):
    closed_at: float | None = None

    def is_closing(self) -> bool:
        return self.closed_at is not None

    def abort(self) -> None:
        self.closed_at = asyncio.get_running_loop().time()


@virtual
async def test_invalid_connections_are_closed_one_after_the_other() -> None:
    """Each peer can reconnect before the next one is disconnected."""
    start, transports = asyncio.get_running_loop().time(), OpenTransports()
    transports.update(Transport() for _ in range(3))
    transports.close_if(lambda _: True)
    await asyncio.sleep(SPREAD_SECONDS)
    shares = sorted((transport.closed_at - start) / SPREAD_SECONDS for transport in transports)
    assert shares == pytest.approx([0, 1 / 3, 2 / 3], abs=0.01)


@virtual
async def test_overdue_connections_are_closed_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raft.transport.open_tls.SPREAD_SECONDS", 0)
    transports, valid = OpenTransports(), Transport()
    transports.update([valid, *(Transport() for _ in range(2000))])
    transports.close_if(lambda transport: transport is not valid)
    assert sum(map(Transport.is_closing, transports)) <= 100
    await asyncio.sleep(1)
    transports.prune()
    assert transports == {valid}


@virtual
async def test_closed_connections_do_not_accumulate() -> None:
    transports = OpenTransports()
    for _ in range(100):
        transports.add(transport := Transport())
        transport.abort()
    assert len(transports) <= 16
