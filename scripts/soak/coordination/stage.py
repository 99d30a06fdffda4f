"""What the coordination clients of one round share."""

import asyncio
import math
import random
from dataclasses import dataclass, field
from typing import Final

from pyetcd.client import AsyncClient
from scripts.soak.coordination.checks import Records
from scripts.soak.endpoints import Endpoint
from scripts.soak.grpc_channel import Channels
from scripts.soak.names import PASSWORD, USER

# Longer than a round, so that expiry cannot hide a missing cleanup
LONG_TTL_SECONDS: Final = 300
# Short enough to expire during some faults
SHORT_TTL_SECONDS: Final = 3
LOCKS: Final = 3
HOLD_SECONDS: Final = 0.03
# Long enough that locks are often free, which takes another path through the server
THINK_SECONDS: Final = 0.5


def patience(rng: random.Random) -> float:
    """Return a timeout between a millisecond and two seconds, evenly on a logarithmic scale."""
    return math.exp(rng.uniform(math.log(0.001), math.log(2.0)))


@dataclass(slots=True)
class Stage:
    """The members, key names and records of a round."""

    members: list[Endpoint]
    balancer: Endpoint | None
    channels: Channels
    prefix: str
    random: random.Random
    stopping: asyncio.Event
    records: Records = field(default_factory=Records)

    @property
    def queues(self) -> str:
        """The prefix of the keys that their clients must have deleted at the end."""
        return f"{self.prefix}queues/"

    @property
    def locks(self) -> list[str]:
        """The names that all kinds of clients use, both as locks and as elections."""
        return [f"{self.queues}lock{number}" for number in range(LOCKS)]

    @property
    def fenced_key(self) -> str:
        """The key that holders write."""
        return f"{self.prefix}fenced"

    def routes(self, count: int) -> list[list[Endpoint]]:
        """Return the endpoints for each of `count` clients.

        Each prefers another member, except that the last knows only the balancer if there is one.
        """
        first = self.random.randrange(len(self.members))
        starts = [(first + number) % len(self.members) for number in range(count)]
        routes = [self.members[start:] + self.members[:start] for start in starts]
        return [*routes[:-1], [self.balancer]] if self.balancer else routes

    def connect(self, endpoints: list[Endpoint]) -> AsyncClient:
        """Return a client that logs in with its own or its proxy's certificate, or a password."""
        urls = [endpoint.url for endpoint in endpoints]
        if self.members[0].credentials:
            return AsyncClient(urls, tls=endpoints[0].tls)
        return AsyncClient(urls, username=USER, password=PASSWORD)

    async def pause(self, seconds: float) -> None:
        """Wait for a random time with this mean."""
        await asyncio.sleep(self.random.uniform(0, 2 * seconds))
