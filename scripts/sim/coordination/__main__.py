"""`python -m scripts.sim.coordination`: simulates one seed after another until a run fails."""

import sys

from raft.sim import Program, run
from scripts.sim.coordination import draw_scenario, simulate_scenario
from scripts.sim.coordination.scenario import KINDS

if __name__ == "__main__":
    sys.exit(
        run(
            Program(
                "python -m scripts.sim.coordination",
                "simulate locks, elections, leases and watches until a run fails",
                "make sim-coordination SEED=",
                draw_scenario,
                simulate_scenario,
                ("raft", "pyetcd"),
                KINDS,
            )
        )
    )
