"""The types of a fault and of its surroundings. `catalogue.py` lists all faults.

A fault is a coroutine. It breaks something, waits while the clients continue, and repairs it again.
All random choices use `Scene.random`, so the seed determines them.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from scripts.soak.members import Cluster, Member
from scripts.soak.namespaces import Network
from scripts.soak.v3_workloads import V3Keys
from scripts.soak.workloads import Writers


@dataclass(slots=True)
class Scene:
    """The surroundings of a fault in one round."""

    cluster: Cluster
    network: Network
    random: random.Random
    # The parent of all keys of this round.
    root: str
    # Two kinds of clients: what they have written, and connections for the v3 API.
    writers: Writers
    v3: V3Keys
    # Whether several faults run at the same time.
    is_mixed: bool = False
    # The actions of the fault, for the report.
    notes: list[str] = field(default_factory=list)
    # The problems that the fault itself has found.
    problems: list[str] = field(default_factory=list)

    def note(self, text: str) -> None:
        self.notes.append(text)

    async def hold(self, least: float = 1.5, most: float = 3.0) -> None:
        """Wait for a random time, while the fault lasts."""
        await asyncio.sleep(self.random.uniform(least, most))

    def choose(self) -> Member:
        """Return a random running member."""
        return self.random.choice(self.cluster.running())

    def majority(self) -> list[Member]:
        """Return a random majority of the members."""
        members = self.cluster.members
        return self.random.sample(members, len(members) // 2 + 1)


Run = Callable[[Scene], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class Fault:
    """One kind of fault."""

    name: str
    run: Run
    # Whether it can run at the same time as others. Such a fault removes no member.
    mixes: bool = False
    # Whether it writes so many keys that the clients in `Scene.v3`, which compare all keys, pause.
    fills: bool = False
    # Whether members of the last release take part.
    has_old_members: bool = False
