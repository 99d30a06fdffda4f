"""`python -m tests.simulations`: runs all simulators with fresh seeds."""

import sys

from tests.simulations.runner import main
from tests.simulations.simulators import SIMULATORS

if __name__ == "__main__":
    sys.exit(main(SIMULATORS))
