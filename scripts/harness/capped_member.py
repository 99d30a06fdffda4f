"""Runs a member as in a container: with cgroup files of its own, and a hard limit on its memory.

python -m scripts.harness.capped_member ROOT FLAG...
"""

import resource
import sys
from functools import partial
from pathlib import Path

from pyetcd import cli
from pyetcd.base.system.memory import container_limit

# Unlike a cgroup, RLIMIT_DATA also counts pages that were never touched, such as thread stacks.
UNTOUCHED_BYTES = 96 << 20

if __name__ == "__main__":
    root = Path(sys.argv.pop(1))
    limit = container_limit(root)
    assert limit is not None, f"{root} has no memory limit"
    resource.setrlimit(resource.RLIMIT_DATA, (limit + UNTOUCHED_BYTES, limit + UNTOUCHED_BYTES))
    vars(cli)["container_limit"] = partial(container_limit, root)
    cli.main()
