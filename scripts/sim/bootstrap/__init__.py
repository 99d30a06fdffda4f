"""Simulates members that lose their directories: `python -m scripts.sim.bootstrap`.

This runs whole members (`scripts.sim.machine`), from the bootstrap decision to the repair of their
directories. Time and the network are virtual, but the files are real, so that they can be damaged,
copied and moved as they would be on a machine.

    site.py       all machines, a client that writes to them, and the safety checks
    faults.py     a random sequence of faults, followed by the progress check
    disasters.py  the mode `--disasters`, in which a quorum may lose its data
    decisions.py  one start in each combination of files, flags and peers, to compare releases
"""

from scripts.sim.bootstrap.disasters import simulate_disasters
from scripts.sim.bootstrap.faults import simulate
from scripts.sim.bootstrap.site import Site
from scripts.sim.machine import Machine

__all__ = ["Machine", "Site", "simulate", "simulate_disasters"]
