"""Runs the bystander simulation with the given seed, and prints its score as JSON.

This is a separate process, because it imports the simulation and the members from the checkout that
is being measured. That checkout may be older, so the probes are attached from outside.
"""

import json
import logging
import sys
from typing import Any, Final

from raft.sim import MILLISECOND
from scripts.sim import simulate_world
from scripts.sim.actor import Actor
from scripts.sim.member import SimulatedMember
from scripts.sim.options import draw_bystanders
from scripts.sim.v3 import bystanders as v3_bystanders

SAMPLE_US: Final = 5 * MILLISECOND


def before(owner: type, name: str, probe: Any) -> None:
    """Call `probe` with the arguments of each call of a method."""
    method = getattr(owner, name)

    def probed(*arguments: Any, **keywords: Any) -> Any:
        probe(*arguments, **keywords)
        return method(*arguments, **keywords)

    setattr(owner, name, probed)


def measure(seed: int) -> dict[str, Any]:
    """Return the fields of a `Score`. Its memory is the peak use of the connection budget."""
    delays: dict[str, float] = {}
    names: dict[Actor, str] = {}
    began: dict[Actor, int] = {}
    sampled: set[SimulatedMember] = set()
    peak = 0

    def finish(actor: Actor, what: str) -> None:
        # The first bystander shares its connection with the greedy client.
        kind = f"shared {what}" if names[actor].startswith("bystander 0") else what
        delay = (actor._world.clock.now - began[actor]) / MILLISECOND
        delays[kind] = max(delays.get(kind, 0), delay)

    def sample(member: SimulatedMember) -> None:
        nonlocal peak
        peak = max(peak, member._listener.budget.used)
        member._etcd.world.clock.after(SAMPLE_US, lambda: sample(member))

    def accept(member: SimulatedMember, _link: object) -> None:
        if member not in sampled:
            sampled.add(member)
            sample(member)

    before(Actor, "__init__", lambda actor, _world, name, _mean: names.update({actor: name}))
    before(Actor, "_wake", lambda actor: began.update({actor: actor._world.clock.now}))
    before(v3_bystanders._Bystander, "_finish", finish)
    before(SimulatedMember, "accept", accept)
    problem = simulate_world(draw_bystanders(seed)).problem
    return {"peak_mb": peak / 1e6, "errors": [problem] if problem else [], "delays_ms": delays}


if __name__ == "__main__":
    logging.disable()
    print(json.dumps(measure(int(sys.argv[1]))))
