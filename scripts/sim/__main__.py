"""`python -m scripts.sim`: simulates one seed after another until a run fails."""

import sys

from raft.sim import Program, run
from scripts.sim.application import simulate_world
from scripts.sim.options import (
    draw_bad_clients,
    draw_bystanders,
    draw_idle_watches,
    draw_permissions,
    draw_small_steps,
    draw_world,
)

if __name__ == "__main__":
    sys.exit(
        run(
            Program(
                "python -m scripts.sim",
                "run worlds of whole clusters, one seed after another, until one fails",
                "make sim-pyetcd SEED=",
                draw_world,
                simulate_world,
                ("raft", "pyetcd"),
                {
                    "small-steps": draw_small_steps,
                    "bad-clients": draw_bad_clients,
                    "bystanders": draw_bystanders,
                    "permissions": draw_permissions,
                    "idle-watches": draw_idle_watches,
                },
            )
        )
    )
