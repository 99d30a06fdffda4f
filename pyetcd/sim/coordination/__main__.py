"""`python -m pyetcd.sim.coordination`: simulates one seed after another until a run fails."""

import sys

from pyetcd.sim.coordination import draw_scenario, simulate_scenario
from pyetcd.sim.coordination.scenario import KINDS
from raft.sim import Program, run

if __name__ == "__main__":
    sys.exit(
        run(
            Program(
                "python -m pyetcd.sim.coordination",
                "simulate locks, elections, leases and watches until a run fails",
                "make sim-coordination SEED=",
                draw_scenario,
                simulate_scenario,
                ("raft", "pyetcd"),
                KINDS,
            )
        )
    )
