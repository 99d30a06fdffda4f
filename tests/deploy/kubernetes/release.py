"""A release of the chart on the node, in a namespace and a working directory of its own."""

import base64
import json
import os
import shlex
import shutil
import ssl
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from typing import Any, Final

import yaml

from scripts.harness.page import blocks, manual_page
from scripts.harness.releases import ROOT
from tests.deploy.kubernetes import node
from tests.deploy.kubernetes.api import wait_for
from tests.deploy.kubernetes.writer import PREFIX, Writer

_MEMBERS: Final = "-l app.kubernetes.io/component=member"
_COMMAND_SECONDS: Final = 1200
# Far longer than an election, but shorter than a lost quorum, which lasts until DNS has caught up
_OUTAGE_SECONDS: Final = 20


def section(title: str) -> list[str]:
    """Return the code blocks under a heading of the manual."""
    text = manual_page("kubernetes.md").split(f"# {title}\n")[1].partition("\n#")[0]
    return [block.text for block in blocks(text)]


UPGRADE: Final = section("Install on Kubernetes with Helm")[1].splitlines()[0]


class Release:
    """The namespace enforces the restricted Pod Security Standard."""

    def __init__(self, namespace: str) -> None:
        # Of the StatefulSet
        self.name = "etcd"
        self.namespace = namespace
        self.directory = node.STATE / "releases" / namespace
        self.writer = Writer()
        self._writing = ExitStack()
        self.directory.mkdir(parents=True)
        shutil.copy(node.KUBECONFIG, self.directory / "kubeconfig")
        shutil.copytree(ROOT / "deploy" / "chart", self.directory / "deploy" / "chart")
        (self.directory / "etcd.yaml").write_text(section("Install on Kubernetes with Helm")[0])
        self.edit(oneMemberPerNode=False, resources={"requests": {"cpu": "50m", "memory": "128Mi"}})
        self.run(f"""kubectl create namespace {namespace}
            kubectl label namespace {namespace} pod-security.kubernetes.io/enforce=restricted
            kubectl config set-context --current --namespace={namespace}""")

    def close(self) -> None:
        """Add the pods' state and logs to the transcript, and delete the namespace."""
        self._writing.close()
        self.run(f"""kubectl get pods,events
            kubectl logs -l app.kubernetes.io/name --prefix --tail=-1 --ignore-errors || true
            kubectl delete namespace {self.namespace} --wait=false""")

    def run(self, script: str) -> str:
        """Run shell commands, add them to the file `transcript`, and return their output."""
        own = {"HOME": str(self.directory), "KUBECONFIG": str(self.directory / "kubeconfig")}
        with (self.directory / "transcript").open("a") as transcript:
            print(time.strftime("%H:%M:%S $"), script, file=transcript, flush=True)
            done = subprocess.run(
                ["timeout", str(_COMMAND_SECONDS), "bash", "-eo", "pipefail", "-c", script],
                cwd=self.directory,
                env=os.environ | own,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
            )
            transcript.write(done.stdout + done.stderr)
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout

    def in_pod(self, command: str, number: int = 0) -> str:
        return self.run(f"kubectl exec {self.name}-{number} -- {command}")

    def expect_error(self, command: str, message: str) -> None:
        output = self.run(f"if {command} 2>&1; then exit 1; fi")
        assert message in output, f"{command}: expected {message!r} in {output}"

    def create(self, kind: str, name: str, spec: object) -> None:
        body = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec}
        self.run(f"kubectl create -f - <<< {shlex.quote(json.dumps(body))}")

    def get(self, objects: str, path: str) -> str:
        return self.run(f"kubectl get {objects} -o jsonpath='{{{path}}}'")

    def secret(self, name: str) -> dict[str, str]:
        data = json.loads(self.get(f"secret {name}", ".data"))
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def pod_ids(self) -> set[str]:
        return set(self.get(f"pods {_MEMBERS}", ".items[*].metadata.uid").split())

    @property
    def values(self) -> Any:
        return yaml.safe_load((self.directory / "etcd.yaml").read_text())

    def edit(self, **values: object) -> None:
        (self.directory / "etcd.yaml").write_text(yaml.safe_dump(self.values | values))

    def install(self, command: str = UPGRADE, **values: object) -> None:
        self.edit(**values)
        self.run(command)
        self.connect()
        self.verify()

    def upgrade(self, command: str = UPGRADE, **values: object) -> None:
        self.edit(**values)
        self.run(command)
        self.verify()

    def uninstall(self) -> None:
        # Helm's own --wait sometimes gives up at once while the pods are terminating.
        self.run("helm uninstall etcd")
        wait_for(lambda: not self.pod_ids(), "the pods to exit")

    def connect(self, *certificate: str) -> None:
        """Start or restart the writing client, optionally with a certificate file and its key."""
        self._writing.close()
        tls = None
        if self.values.get("tls", {}).get("clients", True):
            tls = ssl.create_default_context(cadata=self.secret(f"{self.name}-tls")["ca.crt"])
            tls.check_hostname = False  # This process does not use the cluster's DNS.
            if certificate:
                tls.load_cert_chain(*(self.directory / name for name in certificate))
        address = self.get(f"service {self.name}-client", ".spec.clusterIP")
        url = f"{'https' if tls else 'http'}://{address}:2379"
        password = self.secret(f"{self.name}-root")["password"]
        self._writing.enter_context(self.writer.running(url, password, tls))

    def wait_for_write(self) -> None:
        count = len(self.writer.acknowledged)
        wait_for(lambda: len(self.writer.acknowledged) > count, "a write")

    @contextmanager
    def without_outage(self) -> Iterator[None]:
        began = time.time()
        yield
        pause = self.writer.longest_pause(began)
        assert pause < _OUTAGE_SECONDS, f"writes have stopped for {pause:.1f} s"

    def break_volumes(self, *numbers: int) -> None:
        """Keep members down, by restarting their pods with volumes that cannot be mounted."""
        for number in numbers:
            volume = node.VOLUMES / self.get(f"pvc data-{self.name}-{number}", ".spec.volumeName")
            volume.rename(volume.with_suffix(".broken"))
        self.run("kubectl delete pod " + " ".join(f"{self.name}-{number}" for number in numbers))

    def verify(self) -> None:
        """Check that all pods are voters of one cluster, which has every acknowledged write."""
        pods = [f"{self.name}-{number}" for number in range(self.values.get("replicas", 3))]
        self.run(f"kubectl rollout status statefulset/{self.name}")
        self.wait_for_write()
        expected = set(self.writer.acknowledged)
        with ThreadPoolExecutor() as threads:
            listed = threads.submit(self._read, pods[0], "member list -w json")
            get = f"get {PREFIX} --prefix --keys-only"
            contents = {pod: threads.submit(self._read, pod, get) for pod in pods}
            logs = self.run(f"kubectl logs {_MEMBERS} --prefix --tail=-1")
        for pod, keys in contents.items():
            lost = expected - set(keys.result().split())
            assert not lost, f"{pod} has lost {sorted(lost)}"
        for problem in ("Traceback", "unrecognized environment variable"):
            assert problem not in logs, f"a member's log contains: {problem}"
        members = json.loads(listed.result())["members"]
        assert sorted(member.get("name", "") for member in members) == pods, members
        assert not any(member.get("isLearner") for member in members), members

    def _read(self, pod: str, command: str) -> str:
        script = f"kubectl exec {pod} -- etcdctl {command} --command-timeout=30s || true"
        return wait_for(lambda: self.run(script), script)
