"""Runs the fault tests with members that have three bugs; see `tests.cluster.broken`.

python -m tests.cluster.broken_soak FLAG...
"""

import sys

from scripts.soak import members
from scripts.soak.__main__ import main

if __name__ == "__main__":
    members.ENTRY_POINT = "tests.cluster.broken"
    sys.exit(main())
