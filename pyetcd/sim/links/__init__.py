"""Checks that no broken link stops a client: `python -m pyetcd.sim.links`.

Whole members run on the real transport, with virtual time, a virtual network and virtual disks.

    cases.py     the patterns of broken links and disks, and who can still reach whom
    member.py    one member, and a client that uses it
    checks.py    runs a case, and checks the promise in docs/network.md
"""

from pyetcd.sim.links.cases import Case, all_cases
from pyetcd.sim.links.checks import check

__all__ = ["Case", "all_cases", "check"]
