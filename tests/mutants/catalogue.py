"""All mutants, and the search for a seed that notices one."""

import logging
import time
from typing import Final

import pytest

from raft.lab import mutants
from raft.lab.mutants import find_mutants
from raft.lab.mutants.mutant import find_failure
from tests.mutants import (
    clients,
    coordination,
    idle_watches,
    machines,
    small_cases,
    transport,
    ttls,
    v2,
    v3,
)
from tests.mutants.simulations import SIMULATIONS

MUTANTS: Final = (
    mutants.MUTANTS
    | find_mutants(small_cases)
    | find_mutants(v2)
    | find_mutants(v3)
    | find_mutants(idle_watches)
    | find_mutants(clients)
    | find_mutants(coordination)
    | find_mutants(machines)
    | find_mutants(transport)
    | find_mutants(ttls)
)
# The CPU time for each bug: about twice what the rarest needs
SECONDS: Final = 300
# Errors of the mutant itself, if it no longer fits the product.
MISFITS: Final = ("AttributeError", "NameError", "TypeError")


def notice(name: str) -> tuple[str, str, float]:
    """Return the name, the problem that the bug causes ("" for none), and the CPU time."""
    for logger in ("raft", "pyetcd"):
        logging.getLogger(logger).addHandler(logging.NullHandler())
    mutant = MUTANTS[name]
    began = time.process_time()
    with pytest.MonkeyPatch.context() as patch:
        mutant.inject(patch)
        seed, outcome = find_failure(SIMULATIONS[mutant.simulation], SECONDS)
    problem = outcome.problem.strip().splitlines()[-1] if outcome else ""
    if problem.startswith(MISFITS):
        raise RuntimeError(f"{name} no longer fits the product: {problem}")
    return name, problem and f"seed {seed}: {problem:.150}", time.process_time() - began
