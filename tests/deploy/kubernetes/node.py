"""A real Kubernetes node in private namespaces.

As a program, it runs its arguments as a command on the node, or else waits to be interrupted.
"""

import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from scripts.harness.processes import wait_for
from scripts.harness.real_etcd import ETCD
from scripts.soak.namespaces import private_network
from tests.deploy.containers import confinement
from tests.deploy.containers.systems import CACHE
from tests.deploy.kubernetes import images
from tests.deploy.kubernetes.host import BINARIES, PATH, missing_programs

ADDRESS: Final = "10.200.0.1"
# The logs, the volumes and everything else of the node. It is emptied at the next start.
STATE: Final = CACHE / "node-state"
KUBECONFIG: Final = STATE / "super-admin.conf"
VOLUMES: Final = STATE / "volumes"
# For programs that use the node
VARIABLES: Final = {"PATH": PATH, "KUBECONFIG": str(KUBECONFIG), "NO_PROXY": "*", "no_proxy": "*"}

_ENTER: Final = STATE / "enter"
_VOLUME_COUNT: Final = 150
_START_SECONDS: Final = 600
_USAGE: Final = f"""The node is ready, until you press Ctrl-C or kill process {os.getpid()}.
In another terminal, put this before a command such as kubectl, helm or bash: {_ENTER}
It has the images {images.IMAGE} and {images.OLD_IMAGE}.
Install the chart with: --set oneMemberPerNode=false,resources.requests.cpu=10m"""


def why_not() -> str:
    """Return why no node can start, or "" if one can."""
    if _ENTER.exists():
        return f"a node is already running; if it was killed, delete {_ENTER}"
    return confinement.why_not() or missing_programs("kubelet", "helm")


@contextmanager
def running() -> Iterator[subprocess.Popen[bytes]]:
    """Run the node, and move this thread into its network."""
    images.build()
    start = "sh", "-e", "/state/start.sh"
    try:
        _prepare()
        with private_network(), confinement.confined(start, STATE, has_own_network=True) as node:
            ready = STATE / "ready"
            wait_for(lambda: node.poll() is not None or ready.exists(), _START_SECONDS, "the node")
            assert node.returncode is None, f"the node has exited; see {STATE}/log"
            yield node
    finally:
        _ENTER.unlink(missing_ok=True)


def main(command: list[str]) -> int | str:
    if reason := why_not():
        return f"cannot start a Kubernetes node: {reason}"
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    print(f"starting the node, whose logs are in {STATE}", flush=True)  # noqa: T201
    with running() as node:
        if command:
            return subprocess.call([_ENTER, *command])
        print(_USAGE, flush=True)  # noqa: T201
        return node.wait()


def _prepare() -> None:
    shutil.rmtree(STATE, ignore_errors=True)
    shutil.copytree(Path(__file__).with_name("node_files"), STATE)
    shutil.copytree(BINARIES[0], STATE / "bin")
    shutil.copy(ETCD, STATE / "bin")
    os.link(images.ARCHIVE, STATE / images.ARCHIVE.name)
    volumes = [_create_volume(f"volume-{number}") for number in range(_VOLUME_COUNT)]
    objects = {"apiVersion": "v1", "kind": "List", "items": volumes}
    (STATE / "volumes.json").write_text(json.dumps(objects))
    variables = shlex.join(f"{name}={value}" for name, value in VARIABLES.items())
    _ENTER.write_text(f'#!/bin/sh\nexec nsenter -t {os.getpid()} --net env {variables} "$@"\n')
    _ENTER.chmod(0o700)


def _create_volume(name: str) -> dict[str, Any]:
    """Create a directory, and return a volume for it, to which the kubelet applies `fsGroup`."""
    (VOLUMES / name).mkdir(parents=True)
    any_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    spec = {
        "capacity": {"storage": "10Gi"},
        "accessModes": ["ReadWriteOnce"],
        "local": {"path": f"/state/volumes/{name}"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [any_node]}},
    }
    metadata = {"name": name}
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec}


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        sys.exit(130)
