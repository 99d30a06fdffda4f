"""Injects faults into client connections by delaying or dropping responses."""

import asyncio
from collections.abc import Coroutine, Iterable
from random import Random
from typing import Any, Final

from pyetcd.testing.relay import Link, Relay, copy, read, write

_LOST: Final = 0.05
_LATE: Final = 0.2
_MAX_DELAY_SECONDS: Final = 0.05


class Faults(Relay):
    """A relay that randomly delays or drops responses, reproducibly for a given seed."""

    def __init__(self, url: str, seed: int) -> None:
        self._seed = seed
        self._connections = 0
        super().__init__(url)

    async def directions(self, link: Link) -> Iterable[Coroutine[Any, Any, None]]:
        self._connections += 1
        random = Random(f"{self._seed} {self._connections}")
        return copy(link.requests, link.server), _disturb(link, random)


async def _disturb(link: Link, random: Random) -> None:
    """Relay responses with random delays, and eventually drop one and close the connection."""
    while True:
        data = await read(link.answers)
        chance = random.random()
        if chance < _LOST:
            raise EOFError
        if chance < _LOST + _LATE:
            await asyncio.sleep(random.uniform(0, _MAX_DELAY_SECONDS))
        await write(link.client, data)
