"""All faults, and the choice of faults for each round."""

import random
from collections.abc import Iterator
from typing import Final

from scripts.harness.faketime import LIBFAKETIME
from scripts.soak import (
    clocks,
    crowds,
    disks,
    kills,
    large_requests,
    memberships,
    partitions,
    quitters,
    restores,
)
from scripts.soak.faults import Fault
from scripts.soak.upgrades import UPGRADE

# For any round.
_FAULTS: Final = (
    *kills.FAULTS,
    *partitions.FAULTS,
    *disks.FAULTS,
    *restores.FAULTS,
    *memberships.FAULTS,
    *(clocks.FAULTS if LIBFAKETIME else ()),
    *crowds.FAULTS,
    *quitters.FAULTS,
    *large_requests.FAULTS,
)
FAULTS: Final = (UPGRADE, *_FAULTS)
# A short run, which `make test-slow` includes, has one fault of each group.
SHORT: Final = (
    ("leader sees half",),
    ("power loss of all",),
    ("EIO on a flush", "flipped bit", "old copy of a data directory"),
)
MIXED_AT_ONCE: Final = 3


def by_name(name: str) -> Fault:
    """Return one fault. Raises KeyError."""
    return {fault.name: fault for fault in FAULTS}[name]


def draw(seed: int) -> Iterator[list[Fault]]:
    """Yield the faults of each round: an upgrade, then all others in random order.

    Sometimes there are several at once.
    """
    rng = random.Random(seed)
    mixing = [fault for fault in _FAULTS if fault.mixes]
    yield [UPGRADE]
    while True:
        for fault in rng.sample(_FAULTS, len(_FAULTS)):
            yield [fault]
            if rng.random() < 0.3:
                yield rng.sample(mixing, rng.randint(2, MIXED_AT_ONCE))


def short(seed: int) -> list[list[Fault]]:
    """Return the faults of each round of a short run."""
    rng = random.Random(seed)
    mixing = [fault for fault in _FAULTS if fault.mixes]
    rounds = [[by_name(rng.choice(names))] for names in SHORT]
    rng.shuffle(rounds)
    return [[UPGRADE], *rounds, rng.sample(mixing, 2)]
