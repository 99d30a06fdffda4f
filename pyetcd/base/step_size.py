"""The annotation for constants that divide long work into steps, pages or batches.

    PAGE_KEYS: Final[StepSize] = 250

Any positive value must give the same results, even if it differs between members, because tests
shrink these constants (see `raft/sim/small_steps.py`). A limit that rejects or discards something
is not a step size, and neither is a number that is part of a format or a digest.
"""

from typing import Annotated

# Duplicates the annotation in `raft.types`, because the client must not import `raft`.
StepSize = Annotated[int, "step size"]
