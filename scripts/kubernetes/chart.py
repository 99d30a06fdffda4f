"""Runs scenarios for the Helm chart, with the manual's commands, on the node of `node.py`."""

import argparse
import os
import secrets
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from functools import partial
from typing import Final

from scripts.kubernetes import maintenance, node, repairs
from scripts.kubernetes.release import Release

SCENARIOS: Final[dict[str, Callable[[Release], None]]] = {
    "install": maintenance.install,
    "upgrade": maintenance.upgrade,
    "scale": maintenance.scale,
    "credentials": maintenance.change_credentials,
    "kubectl-apply": maintenance.apply_with_kubectl,
    "subchart": maintenance.deploy_as_subchart,
    "member-down": repairs.upgrade_while_down,
    "lost-volume": repairs.replace_volume,
    "no-ready-pod": repairs.repair_without_ready_pod,
    "lost-quorum-3": partial(repairs.lose_quorum, replicas=3, survivors=(0,)),
    "lost-quorum-5": partial(repairs.lose_quorum, replicas=5, survivors=(3, 1)),
    "restore": repairs.restore,
}
# Each scenario has its own namespace, and spends most of its time waiting for Kubernetes.
_AT_ONCE: Final = 3


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m scripts.kubernetes.chart", description=__doc__)
    parser.add_argument("scenarios", nargs="+", choices=SCENARIOS)
    names = parser.parse_args().scenarios
    if os.environ.get("KUBECONFIG") != str(node.KUBECONFIG):
        parser.error("this runs only on the test node; use make test-kubernetes")
    with ProcessPoolExecutor(_AT_ONCE) as pool:
        results = list(pool.map(passes, names))
    return 0 if all(results) else 1


def passes(name: str) -> bool:
    began = time.monotonic()
    with closing(Release(f"{name}-{secrets.token_hex(2)}")) as release:
        try:
            SCENARIOS[name](release)
        except Exception:
            traceback.print_exc()
            print(f"{name} FAILED; see {release.directory}/transcript", flush=True)
            return False
    seconds, writes = time.monotonic() - began, len(release.writer.acknowledged)
    print(f"{name} passed in {seconds:.0f} s, with {writes} acknowledged writes", flush=True)
    return True


if __name__ == "__main__":
    sys.exit(main())
