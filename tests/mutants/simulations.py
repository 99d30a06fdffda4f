"""The simulations that must notice the mutants, by their commands."""

from typing import Final

from pyetcd.sim import draw_world, simulate_world
from pyetcd.sim.coordination import simulate_scenario
from pyetcd.sim.coordination.scenario import draw_leases, draw_locks, draw_services, draw_watches
from pyetcd.sim.options import draw_bad_clients, draw_permissions
from raft.lab.mutants import mutant

PYETCD: Final = "pyetcd.sim"
BAD_CLIENTS: Final = "pyetcd.sim --bad-clients"
PERMISSIONS: Final = "pyetcd.sim --permissions"
LOCKS: Final = "pyetcd.sim.coordination --locks"
SERVICES: Final = "pyetcd.sim.coordination --services"
LEASES: Final = "pyetcd.sim.coordination --leases"
WATCHES: Final = "pyetcd.sim.coordination --watches"
SIMULATIONS: Final[dict[str, mutant.Simulate]] = {
    **mutant.SIMULATIONS,
    PYETCD: lambda seed, say=None: simulate_world(draw_world(seed), say),
    BAD_CLIENTS: lambda seed, say=None: simulate_world(draw_bad_clients(seed), say),
    PERMISSIONS: lambda seed, say=None: simulate_world(draw_permissions(seed), say),
    LOCKS: lambda seed, say=None: simulate_scenario(draw_locks(seed), say),
    SERVICES: lambda seed, say=None: simulate_scenario(draw_services(seed), say),
    LEASES: lambda seed, say=None: simulate_scenario(draw_leases(seed), say),
    WATCHES: lambda seed, say=None: simulate_scenario(draw_watches(seed), say),
}
