"""Generates random lab commands that make sense in a cluster's current state."""

import random
from collections.abc import Iterator
from itertools import count, cycle, islice
from string import ascii_lowercase
from typing import Final

from raft.lab.cluster import LabCluster
from raft.lab.exercise.steps import Step

_VOTERS: Final = ("1,2", "1,2,3", "1,2,3", "1,2,3", "1,2,3,4", "1,2,3,4,5", "1,2,3,4,5")
_OPTIONAL: Final = ("campaign", "crash", "cut", "drop", "drop all", "flush", "hold")
_MAX_IN_FLIGHT: Final = 30


def draw_commands(
    step: Step, cluster: LabCluster, rng: random.Random, number: int
) -> Iterator[str]:
    """Yield the commands of one run.

    Execute each command before requesting the next, because the choice depends on `cluster`.
    """
    yield f"cluster voters={rng.choice(_VOTERS)}"
    words = cycle(ascii_lowercase)
    # Individual faults rarely produce logs that diverge across several terms, so half of the runs
    # begin with a few complete terms under a partition.
    if step.has_proposals and rng.random() < 0.5:
        for _ in range(rng.randint(2, 4)):
            yield from _partitioned_term(step, cluster, rng, words)
        yield "heal"
        if step.has_crashes and rng.random() < 0.5:
            yield f"hold {rng.choice(cluster.voters)}"
        number //= 2
    # Each run omits some kinds of command at random, which helps it reach rarer states.
    omitted = {kind for kind in _OPTIONAL if rng.random() < 0.5}
    commands = (_single_command(step, cluster, rng, words, omitted) for _ in count())
    yield from islice(filter(None, commands), number)


def _partitioned_term(
    step: Step, cluster: LabCluster, rng: random.Random, words: Iterator[str]
) -> Iterator[str]:
    """Have a majority elect a leader whose proposals then reach only some of the servers."""
    servers = rng.sample(cluster.voters, len(cluster.voters))
    leader = servers[0]
    yield _partition(servers, len(servers) // 2 + 1)
    for _ in range(2):  # The first campaign may fail if the server's term is out of date.
        if cluster.servers[leader].core.role != "leader":
            yield from (f"campaign {leader}", "deliver", "deliver")
    yield _partition(servers, rng.randint(1, len(servers) // 2 + 1))
    yield f"propose {leader} {' '.join(islice(words, rng.randint(1, 4)))}"
    yield "stabilize"
    if step.has_snapshots and rng.random() < 0.7:
        yield f"snapshot {leader}"


def _partition(servers: list[int], size: int) -> str:
    parts = (",".join(map(str, sorted(part))) for part in (servers[:size], servers[size:]))
    return f"partition {' '.join(parts)}".strip()


def _single_command(
    step: Step, cluster: LabCluster, rng: random.Random, words: Iterator[str], omitted: set[str]
) -> str:
    """Return a random command, or "" if the chosen one does not apply."""
    running = list(cluster.servers)
    crashed = sorted(cluster.disks.keys() - cluster.servers.keys())
    held = [number for number in running if cluster.servers[number].holds_writes]
    leaders = [number for number in running if cluster.servers[number].core.role == "leader"]
    choices = ["campaign", "replay", *["tick"] * len(leaders)]
    if cluster.in_flight:
        choices += ["deliver"] * 6 + ["deliver all"] * 3
        choices += ["drop", "drop all", "duplicate", "reverse", "cut"]
    if step.has_proposals and leaders:
        choices += ["propose"] * 3
    if step.has_crashes:
        choices += ["crash"] if len(running) > 1 else []
        choices += ["restart"] * 3 if crashed else []
        choices += ["hold"] + ["flush"] * 2 * len(held)
    # Snapshots normally cover only entries that are on disk, so skip servers with stalled disks.
    if step.has_snapshots and len(held) < len(running):
        choices += ["snapshot"] * 3
    # Always allow `campaign` while there is no leader; otherwise the run could stall.
    choices = [choice for choice in choices if choice not in omitted]
    if not leaders:
        choices.append("campaign")
    match rng.choice(choices):
        case "deliver" | "drop" as name:
            envelope = rng.choice(cluster.in_flight)
            return f"{name} {envelope.sender} {envelope.recipient}"
        case "deliver all":
            envelope = rng.choice(cluster.in_flight)
            return rng.choice((f"deliver {envelope.sender}", f"deliver * {envelope.recipient}"))
        case "drop all":
            return "drop"
        case "cut" | "reverse" as name:
            return name
        case "duplicate" if len(cluster.in_flight) < _MAX_IN_FLIGHT:
            return "duplicate"
        case "tick":
            return f"tick {rng.choice(leaders)}"
        case "propose":
            return f"propose {rng.choice(leaders)} {next(words)}"
        case "flush":
            return f"flush {rng.choice(held)}"
        case "snapshot":
            return f"snapshot {rng.choice([number for number in running if number not in held])}"
        case "campaign" | "crash" | "hold" | "replay" as name:
            return f"{name} {rng.choice(running)}"
        case "restart":
            return f"restart {rng.choice(crashed)}"
        case _:
            return ""
