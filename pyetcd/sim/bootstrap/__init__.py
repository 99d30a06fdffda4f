"""Simulates members with `--initial-cluster-state=auto`: `python -m pyetcd.sim.bootstrap`.

Unlike the rest of `pyetcd.sim`, this runs whole members, from the bootstrap decision to the
repair of their directories. Time and the network are virtual, but the files are real, so that they
can be damaged, copied and moved as they would be on a machine.

    machine.py   one machine: its directory, its process and the supervisor that restarts it
    site.py      all machines, a client that writes to them, and the safety checks
    faults.py    a random sequence of faults, followed by the progress check
"""

from pyetcd.sim.bootstrap.faults import simulate
from pyetcd.sim.bootstrap.machine import Machine
from pyetcd.sim.bootstrap.site import Site

__all__ = ["Machine", "Site", "simulate"]
