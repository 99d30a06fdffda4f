"""The Kubernetes recipes of the manual, with real members but without Kubernetes.

bash runs each recipe as it is printed. Its `kubectl` is a function that passes the arguments to
`StatefulSet`, which runs the manifest's command line as local processes.
"""

import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from tests.cluster.processes import Member, wait_for
from tests.docs.page import blocks

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]

PAGE = (Path(__file__).parents[2] / "docs" / "containers.md").read_text()
SPEC = list(yaml.safe_load_all(next(it.text for it in blocks(PAGE) if "kind:" in it.text)))[-1]
SCALE_DOWN, ENABLE_BACKUPS = (it.text for it in blocks(PAGE) if it.language == "sh")
RECOVERY = (Path(__file__).parents[2] / "docs" / "recovery.md").read_text()
FORCE_NEW_CLUSTER, ADD_MEMBERS = (it.text for it in blocks(RECOVERY) if "kubectl" in it.text)
RESTORING = (Path(__file__).parents[2] / "docs" / "restore.md").read_text()
(RESTORE,) = (it.text for it in blocks(RESTORING) if "kubectl" in it.text)
KUBECTL = 'kubectl() { echo "$*" >&3; read -r out; printf %b "$out"; }; exec 3>&1 1>&2\n'


class StatefulSet:
    """What Kubernetes does with the manifest, as far as the recipes rely on it."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.pods = [Member(f"etcd-{number}", directory) for number in range(5)]
        self.replicas = SPEC["spec"]["replicas"]
        self.arguments = SPEC["spec"]["template"]["spec"]["containers"][0]["args"]
        self.environment: dict[str, str] = {}
        self.secret: dict[str, str] = {}

    def run(self, recipe: str) -> None:
        command = ["bash", "-e", "-c", KUBECTL + recipe]
        pipe = subprocess.PIPE
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, bufsize=1) as shell:
            assert shell.stdout is not None
            for line in shell.stdout:
                print(self.kubectl(*line.split()).replace("\n", "\\n"), file=shell.stdin)
        assert shell.returncode == 0

    def kubectl(self, *words: str) -> str:
        match words:
            case "exec", name, "--", "etcdctl", *arguments:
                (url,) = (it.client_url for it in self.pods if it.name == name)
                ctl = [sys.executable, "-m", "pyetcd.ctl", f"--endpoints={url}"]
                return self._retried([*ctl, *map(self._local, arguments)])
            case "wait", "--for=delete", "pod", "-l", "app=etcd", _:
                assert not any(pod.running for pod in self.pods)
            case "apply", "-f", "etcd.yaml":
                self.arguments = SPEC["spec"]["template"]["spec"]["containers"][0]["args"]
                self.scale(SPEC["spec"]["replicas"])
                self._roll()
            case "scale", "statefulset/etcd", replicas:
                self.scale(int(replicas.removeprefix("--replicas=")))
            case "rollout", "status", "statefulset/etcd":
                for pod in self.pods[: self.replicas]:
                    pod.wait_serving()
            case "rollout", "restart", "statefulset/etcd":
                self._roll()
            case "set", "env", "statefulset/etcd", setting:
                self.environment = {} if setting.endswith("-") else dict([setting.split("=")])
                self._roll()
            case "create", "secret", "generic", "etcd-backup", "--from-env-file=s3.env":
                # A directory stands in for the bucket.
                self.secret = {"ETCD_BACKUP_DIR": str(self.directory / "bucket")}
                (self.directory / "bucket").mkdir()
            case "delete", "pvc", *claims:
                for claim in claims:
                    assert int(claim.removeprefix("data-etcd-")) >= self.replicas
                    shutil.rmtree(self.directory / claim)
            case _:
                raise AssertionError(f"unknown command: kubectl {words}")
        return ""

    def _retried(self, command: list[str]) -> str:
        """Members refuse changes just after they have connected, and backups take a moment."""

        def attempt() -> str | None:
            done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
            # `health` also reports the slow disk of a busy machine.
            return done.stdout if done.returncode == 0 or "is slow" in done.stdout else None

        return wait_for(attempt, 40, f"the success of {command}")

    def scale(self, replicas: int) -> None:
        self.replicas = replicas
        for number, pod in enumerate(self.pods):
            if number >= replicas and pod.running:
                pod.terminate()
            elif number < replicas and not pod.running:
                self._start(pod)

    def _roll(self) -> None:
        for pod in reversed(self.pods[: self.replicas]):
            pod.terminate()
            self._start(pod)
            pod.wait_serving()

    def _local(self, text: str) -> str:
        """Replace the URLs of the pods with their loopback ports."""
        for it in self.pods:
            text = text.replace(f"http://{it.name}.etcd:2379", it.client_url)
            text = text.replace(f"http://{it.name}.etcd:2380", it.peer_url)
        return text

    def _start(self, pod: Member) -> None:
        """Start a pod, with loopback ports for host names, and a directory as its volume."""
        line = " ".join(self.arguments).replace("$(POD)", pod.name)
        line = self._local(line.replace("0.0.0.0", f"{pod.name}.etcd"))
        volume = self.directory / f"data-{pod.name}"
        volume.mkdir(exist_ok=True)
        pod.flags = line.replace("=/data/", f"={volume}/").split()
        pod.environment = self.secret | self.environment
        pod.start()


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[StatefulSet]:
    stateful_set = StatefulSet(tmp_path)
    yield stateful_set
    for pod in stateful_set.pods:
        pod.close()


def etcdctl(cluster: StatefulSet, command: str) -> str:
    return cluster.kubectl("exec", "etcd-0", "--", "etcdctl", *command.split())


def test_cluster_tolerates_a_failure_after_scaling_down(cluster: StatefulSet) -> None:
    five = ",".join(f"{it.name}=http://{it.name}.etcd:2380" for it in cluster.pods)
    flag = "--initial-cluster="
    cluster.arguments = [re.sub(f"{flag}.*", flag + five, it) for it in cluster.arguments]
    cluster.scale(5)
    etcdctl(cluster, "put message hello")
    cluster.run(SCALE_DOWN)
    assert "All 3 members are up; writes continue if 1 fails" in etcdctl(cluster, "health")
    assert etcdctl(cluster, "get message") == "message\nhello\n"


def test_backup_is_restored_after_all_volumes_are_deleted(cluster: StatefulSet) -> None:
    cluster.scale(3)
    etcdctl(cluster, "put message hello")
    cluster.run(ENABLE_BACKUPS)
    wait_for(lambda: [*(cluster.directory / "bucket").glob("*.db")], 60, "a backup")
    cluster.run(RESTORE)
    assert etcdctl(cluster, "get message") == "message\nhello\n"
    assert not cluster.environment


def test_quorum_is_regained_from_the_last_volume(cluster: StatefulSet) -> None:
    cluster.scale(3)
    etcdctl(cluster, "put message hello")
    etcdctl(cluster, "get message")
    for pod in cluster.pods[1:3]:
        pod.kill()
    cluster.run(FORCE_NEW_CLUSTER)
    assert etcdctl(cluster, "member list").count("\n") == 1
    cluster.run(ADD_MEMBERS)
    assert "All 3 members are up; writes continue if 1 fails" in etcdctl(cluster, "health")
    assert etcdctl(cluster, "get message") == "message\nhello\n"
    assert not cluster.environment
