"""The machine of one client: its event loop, and its routes to the members."""

import asyncio
import errno
from collections.abc import Callable, Coroutine
from enum import Enum
from functools import partial
from typing import Any, Final

from raft.sim import MILLISECOND, SECOND, World
from scripts.sim.coordination.availability import Availability
from scripts.sim.coordination.balancer import Balancer
from scripts.sim.coordination.loop import ClientLoop
from scripts.sim.member import SimulatedMember
from scripts.sim.network.link import Link

# The delay before the kernel first repeats a connection attempt. It doubles each time.
_SYN_SECONDS: Final = 1.0


class Route(Enum):
    """What happens to a client's packets on their way to a member."""

    OPEN = "open"
    REFUSED = "refused"
    BLACK_HOLED = "black-holed"


class ClientMachine(ClientLoop):
    """A client's event loop, together with the network that its tasks see."""

    def __init__(self, world: World, name: str, members: dict[int, SimulatedMember]) -> None:
        super().__init__(world)
        self.world = world
        self.name = name
        self.members = members
        self.random = world.stream(name)
        self.delay_us = self.random.randrange(100, 3 * MILLISECOND)
        # The TTL of this client's leases, to which the length of its outages is matched
        self.ttl_seconds = self.random.choice((3, 5, 5, 10, 10, 20))
        self.availability = Availability(world)
        # The periods in which each member hung
        self.hangs = Availability(world)
        # The balancer that this client uses instead of the members' own addresses
        self.balancer: Balancer | None = None
        # Whether its connections pass a proxy that speaks only HTTP/1.1
        self.is_proxied = False
        # When it last had a connection to a hung member that it cannot notice
        self.blinded_at = 0.0
        # Whether the run is ending, so that tasks should start nothing new
        self.is_stopping = False
        # The tasks that must finish before the run can end, by what they do
        self.duties: dict[str, asyncio.Task[None]] = {}
        # Faults that wait for this client to send data. They receive the ID of the recipient.
        self.triggers: list[Callable[[int], None]] = []
        self._routes = dict.fromkeys(members, Route.OPEN)
        self._links: dict[int, list[Link]] = {member_id: [] for member_id in members}

    @property
    def is_blind_to_hangs(self) -> bool:
        """Whether this client cannot tell that the member behind one of its connections hangs.

        HTTP/1.1 allows no check on a connection that is in use, and a check on another connection
        can reach another member behind the balancer.
        """
        return self.is_proxied and self.balancer is not None

    def start(self, duty: str, coroutine: Coroutine[Any, Any, None]) -> None:
        """Run a task whose failure aborts the run."""
        task = self.duties[duty] = self.create_task(coroutine)
        task.add_done_callback(asyncio.Task.result)

    def trace(self, line: str) -> None:
        self.world.trace(f"{self.name} {line}")

    async def rest(self, *mean_seconds: float) -> None:
        """Sleep for a random time, whose mean is one of `mean_seconds`."""
        await asyncio.sleep(self.random.uniform(0, 2 * self.random.choice(mean_seconds)))

    def sample(self, working: list[int], hung: list[int]) -> None:
        """Record which of the `working` members this client can use."""
        self.hangs.note(hung)
        links = (link for member_id in hung for link in self._links[member_id])
        if self.is_blind_to_hangs and not all(link.is_over for link in links):
            self.blinded_at = self.time()
        # A client cannot choose its member behind a balancer, so every choice must be a good one.
        if self.balancer is not None and not set(self.balancer.targets) <= set(working):
            working = []
        reachable = [member_id for member_id in working if self._routes[member_id] is Route.OPEN]
        self.availability.note([] if self.is_paused else reachable)

    async def connect(self, member_id: int, link: Link) -> SimulatedMember:
        """Connect `link` to a member, and return that member. Raises ConnectionRefusedError."""
        seconds = _SYN_SECONDS
        while self._routes[member_id] is Route.BLACK_HOLED:
            await asyncio.sleep(seconds)
            seconds *= 2
        await asyncio.sleep(self.delay_us / SECOND)
        member, route = self.members[member_id], self._routes[member_id]
        if route is Route.REFUSED or member.process.ended:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        member.accept(link)
        link.on_send = partial(self._on_send, member_id)
        link.hold(is_held=route is Route.BLACK_HOLED)
        links = self._links[member_id]
        links[:] = [other for other in links if other.is_held or not other.is_closing()]
        links.append(link)
        return member

    def route(self, member_id: int, route: Route) -> None:
        """Change the route to a member, or to the balancer. This also affects open connections."""
        for affected in self.members if self.balancer else [member_id]:
            self._change_route(affected, route)

    def _change_route(self, member_id: int, route: Route) -> None:
        if route is not self._routes[member_id]:
            self.trace(f"finds its route to {member_id:x} {route.value}")
            self._routes[member_id] = route
            for link in self._links[member_id].copy():
                if route is Route.REFUSED:
                    link.cut()
                link.hold(is_held=route is Route.BLACK_HOLED)

    def reset_connections(self) -> None:
        self.trace("has its connections reset")
        self.availability.note([])
        for links in self._links.values():
            for link in links:
                link.cut()

    def _on_send(self, member_id: int) -> None:
        if self.triggers and self.random.random() < 0.25:
            self.triggers.pop()(member_id)
