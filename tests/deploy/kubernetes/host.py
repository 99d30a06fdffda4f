"""A control plane machine: its namespaces, and a stand-in for the kubelet's static pods."""

import os
import re
import shutil
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import yaml

from scripts.harness.real_etcd import ETCD
from scripts.harness.releases import ROOT
from scripts.soak.namespaces import Network, address

BINARIES: Final = [str(ROOT / "build" / name / "bin") for name in ("kubernetes", "helm")]
CONTAINERFILE: Final = (ROOT / "Containerfile").read_text()
IMAGE_USER: Final[str] = re.findall(r"^USER (\d+)", CONTAINERFILE, re.MULTILINE)[0]
IMAGE_VARIABLES: Final[list[str]] = re.findall(r"\bETCD_\w+=\S+", CONTAINERFILE)
PATH: Final = os.pathsep.join([*BINARIES, str(Path(sys.executable).parent), os.environ["PATH"]])
NOT_IN_ETCD_3_5: Final = ("--feature-gates", "--watch-progress-notify-interval")
COMMAND_SECONDS: Final = 300
SYNC_SECONDS: Final = 0.5
# Whatever a host writes to /etc or /var/lib ends up in its own directory.
PRIVATE_FILES: Final = """
mkdir -p etc/kubernetes/manifests etc-work var-lib
mount -t overlay overlay -o lowerdir=/etc,upperdir=etc,workdir=etc-work /etc
mount --bind var-lib /var/lib
"""


def missing_programs(*names: str) -> str:
    """Return a reason to skip a test that needs these programs, or "" if they are installed."""
    missing = [name for name in names if not shutil.which(name, path=os.pathsep.join(BINARIES))]
    return f"needs {' and '.join(missing)}: run `make test-kubernetes`" if missing else ""


class Host:
    """Runs a process for each manifest in /etc/kubernetes/manifests, and restarts it on exit."""

    def __init__(self, node: int, directory: Path, network: Network) -> None:
        self.name = f"cp{node}"
        self.address = address(node)
        self.directory = directory / self.name
        self.directory.mkdir(parents=True)
        self.kubernetes_dir = self.directory / "etc" / "kubernetes"
        # The pods that have exited without being told to.
        self.crashed: list[str] = []
        # The pods that are not restarted for now.
        self.held: set[str] = set()
        self._pods: dict[str, tuple[Any, subprocess.Popen[bytes]]] = {}
        script = f"{PRIVATE_FILES}\nhostname {self.name}; echo ready; exec cat"
        command = network.command(node, ["unshare", "--mount", "--uts", "sh", "-ec", script])
        self._holder = subprocess.Popen(
            command, cwd=self.directory, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        assert self._holder.stdout is not None
        assert self._holder.stdout.readline() == b"ready\n", "cannot create the host's mounts"
        self._enter = ["nsenter", f"--target={self._holder.pid}", "--net", "--mount", "--uts", "-w"]
        self._lock = threading.Lock()
        self._closed = threading.Event()
        threading.Thread(target=self._run_pods, daemon=True).start()

    def run(self, script: str) -> str:
        """Run shell commands in the host's directory, and return their output."""
        done = subprocess.run(
            [*self._enter, "bash", "-ec", script],
            env={"PATH": PATH, "HOME": str(self.directory)},
            capture_output=True,
            text=True,
            timeout=COMMAND_SECONDS,
        )
        assert done.returncode == 0, f"{self.name}: {script}\n{done.stdout}{done.stderr}"
        return done.stdout

    def manifests(self) -> dict[str, Any]:
        """Return the static pods by name."""
        pods = {}
        for path in (self.kubernetes_dir / "manifests").glob("*.yaml"):
            with suppress(FileNotFoundError):
                pods[path.stem] = yaml.load(path.read_text(), yaml.CSafeLoader)
        return {name: pod for name, pod in pods.items() if pod}

    def is_running(self, name: str) -> bool:
        return name in self._pods

    def kill(self, name: str) -> None:
        """Send SIGKILL to a pod, which stays down until it is removed from `held`."""
        with self._lock:
            self.held.add(name)
            self._stop(name)

    def close(self) -> None:
        with self._lock:
            self._closed.set()
            for name in list(self._pods):
                self._stop(name)
        self._holder.communicate()

    def _run_pods(self) -> None:
        while not self._closed.wait(SYNC_SECONDS):
            with self._lock:
                if not self._closed.is_set():
                    self._sync()

    def _sync(self) -> None:
        wanted = self.manifests()
        for name, (pod, process) in list(self._pods.items()):
            if process.poll() is not None:
                self.crashed.append(name)
            if process.poll() is not None or wanted.get(name) != pod:
                self._stop(name)
        for name in wanted.keys() - self._pods.keys() - self.held:
            command = [*self._enter, *command_of(wanted[name])]
            with (self.directory / f"{name}.log").open("ab") as log:
                process = subprocess.Popen(command, env={"PATH": PATH}, stdout=log, stderr=log)
            self._pods[name] = wanted[name], process

    def _stop(self, name: str) -> None:
        _, process = self._pods[name]
        process.kill()
        process.wait()
        del self._pods[name]


def command_of(pod: Any) -> list[str]:
    """Return the command of a pod. For pyetcd's image, it has the image's user and variables."""
    (container,) = pod["spec"]["containers"]
    program, *flags = container["command"]
    if program != "etcd":
        return ["setpriv", "--pdeathsig=KILL", program, *flags]
    if "pyetcd" not in container["image"]:
        flags = [flag for flag in flags if not flag.startswith(NOT_IN_ETCD_3_5)]
        return ["setpriv", "--pdeathsig=KILL", str(ETCD), *flags]
    user = container.get("securityContext", {}).get("runAsUser", IMAGE_USER)
    command = ["env", *IMAGE_VARIABLES, "pyetcd", *flags]
    return ["setpriv", f"--reuid={user}", "--pdeathsig=KILL", *command]
