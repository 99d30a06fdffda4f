"""Checks that no broken link stops a client: `python -m scripts.sim.links`.

Whole members (`scripts.sim.machine`) run with virtual time, a virtual network and virtual disks.

    cases.py     the patterns of broken links and disks, and who can still reach whom
    load.py      a write load, and links whose capacity barely suffices for it
    probes.py    the requests that show when a member serves clients
    checks.py    runs a case, and checks the promise in docs/start/concepts.md
"""

from scripts.sim.links.cases import Case, all_cases
from scripts.sim.links.checks import check

__all__ = ["Case", "all_cases", "check"]
