"""A process that hosts several v3 clients. It can stall and lose its connections."""

from collections.abc import Callable
from copy import copy
from functools import partial
from typing import Final

from pyetcd.protocol.framing.frames import DEFAULT_WINDOW
from raft.sim import MILLISECOND, SECOND, Clock, World
from scripts.sim.network.link import UNLIMITED, Capacity, Link
from scripts.sim.options import Load
from scripts.sim.v3.member_channel import Dialect, Member, MemberChannel, Profile

# The mean interval between faults
_FAULT_US: Final = 4 * SECOND
_SHORT_STALL_US: Final = SECOND // 2


class _StallingClock(Clock):
    """A clock whose timers are suspended while its process is stalled."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        # The total duration of all stalls so far, counting the current one in full
        self._stalled_us = 0

    @property
    def now(self) -> int:  # type: ignore[override]
        return self._clock.now

    def stall(self, duration: int) -> None:
        self._stalled_us += duration

    def after(self, delay: int, action: Callable[[], None]) -> None:
        self._clock.after(delay, partial(self._fire, self._stalled_us, action))

    def _fire(self, stalled_us: int, action: Callable[[], None]) -> None:
        if stalled_us == self._stalled_us:
            action()
        else:
            self.after(self._stalled_us - stalled_us, action)


class ClientProcess:
    """A client process, whose clients share connections.

    Clients must set their timers through `self.world`, so that a stall suspends those timers too.
    """

    def __init__(
        self,
        world: World,
        name: str,
        load: Load,
        find: Callable[[], Member | None],
        user: str,
        stall_seconds: float = 0.0,
    ) -> None:
        """Create a process that picks members with `find`.

        If `stall_seconds` is not 0, the process sometimes stalls for that long.
        """
        self.world = copy(world)
        self.world.clock = self._clock = _StallingClock(world.clock)
        self._outside = world
        self._name = name
        self._random = world.stream(name)
        self._find = find
        self._long_stall_us = round(stall_seconds * SECOND)
        self._profile = self._draw_profile(load, user)
        self._channels: dict[Member, MemberChannel] = {}
        self._current: Member | None = None
        self._has_faults = load.bad_clients
        self.is_stalled = False
        self._plan_fault()

    def _draw_profile(self, load: Load, user: str) -> Profile:
        choice = self._random.choice
        capacity, window = UNLIMITED, DEFAULT_WINDOW
        if load.bad_clients:
            # Pick a size that most responses exceed, but that is large enough to keep runs fast.
            small = 100 + load.value_bytes
            capacity = Capacity(
                bytes_per_second=small * choice((500, 4_000, 1_000_000)),
                segment_bytes=choice((small, 1_400 + small, 1 << 16)),
                buffer_bytes=choice((small, 10 * small, 1 << 16)),
            )
            window = choice((small, small, 5 * small, DEFAULT_WINDOW, 1 << 24))
        dialects = (Dialect.GRPC, Dialect.GRPC, Dialect.GRPC, Dialect.JSON, Dialect.JSON_HTTP2)
        return Profile(
            user,
            choice(dialects) if load.json_clients else Dialect.GRPC,
            self._random.randrange(3 * MILLISECOND),
            capacity,
            window,
            # Use deadlines both below and above the member's own timeout of seven seconds.
            patience_us=choice((3, 8, 20)) * SECOND,
        )

    def find(self) -> MemberChannel | None:
        """Return a channel to a running member, or None if no member is available.

        The previous member is often chosen again, so that concurrent calls share a connection.
        """
        member = self._current
        if member is None or member.process.ended or self._random.random() < 0.5:
            member = self._current = self._find()
        if member is None:
            return None
        if member not in self._channels:
            self._channels[member] = MemberChannel(
                self._outside, self._clock, member, self._profile
            )
        return self._channels[member]

    def disconnect(self, kept: tuple[int, ...] = ()) -> None:
        """Break the connections to all members except those whose IDs are in `kept`."""
        for member, channel in list(self._channels.items()):
            if member.process.server_id not in kept:
                for link in channel.links():
                    link.cut(reset=self._random.random() < 0.5)

    def heal(self) -> None:
        """Stop injecting faults. A stall in progress runs its course."""
        self._has_faults = False

    def disturb_within(self, delay_us: int) -> None:
        """Schedule a fault within `delay_us`, for example to interrupt a download."""
        self._clock.after(self._random.randrange(delay_us), self._disturb)

    def _plan_fault(self) -> None:
        if self._has_faults:
            delay = round(self._random.expovariate(1 / _FAULT_US))
            self._clock.after(delay, self._disturb)
            self._clock.after(delay, self._plan_fault)

    def _disturb(self) -> None:
        if not self._has_faults:
            return
        choice = self._random.random()
        if choice < 0.3:
            self._outside.trace(f"{self._name} is disconnected")
            self._outside.count("v3 clients disconnected")
            self.disconnect()
        elif choice < 0.7 and self._long_stall_us:
            self._outside.count("v3 clients stalled for long")
            self._stall(self._long_stall_us)
        else:
            self._stall(self._random.randrange(1, _SHORT_STALL_US))

    def _stall(self, duration: int) -> None:
        self._outside.trace(f"{self._name} stalls for {duration / SECOND:.3f} s")
        links = [link for channel in self._channels.values() for link in channel.links()]
        self._set_stalled(links, is_stalled=True)
        self._outside.clock.after(duration, partial(self._set_stalled, links, is_stalled=False))
        self._clock.stall(duration)

    def _set_stalled(self, links: list[Link], *, is_stalled: bool) -> None:
        self.is_stalled = is_stalled
        for link in links:
            link.stall(is_stalled=is_stalled)
