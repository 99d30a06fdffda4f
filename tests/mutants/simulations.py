"""The simulations that must notice the mutants, by their commands."""

from typing import Final

from pyetcd.sim import draw_world, simulate_world
from pyetcd.sim.options import draw_bad_clients, draw_permissions
from raft.lab.mutants import mutant

PYETCD: Final = "pyetcd.sim"
BAD_CLIENTS: Final = "pyetcd.sim --bad-clients"
PERMISSIONS: Final = "pyetcd.sim --permissions"
SIMULATIONS: Final[dict[str, mutant.Simulate]] = {
    **mutant.SIMULATIONS,
    PYETCD: lambda seed, say=None: simulate_world(draw_world(seed), say),
    BAD_CLIENTS: lambda seed, say=None: simulate_world(draw_bad_clients(seed), say),
    PERMISSIONS: lambda seed, say=None: simulate_world(draw_permissions(seed), say),
}
