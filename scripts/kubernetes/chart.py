"""Takes the Helm chart through its life, with the commands in the manual."""

import json
import os
import shlex
import sys
from collections.abc import Callable
from typing import Final

from scripts.harness.page import blocks, manual_page
from scripts.harness.real_etcd import ETCDCTL as REAL_ETCDCTL
from scripts.kubernetes.api import Api, wait_for
from scripts.kubernetes.host import ROOT, Host
from scripts.kubernetes.kubelet import NAMESPACE, OBJECTS, Kubelet

_BLOCKS: Final = blocks(manual_page("kubernetes.md"))
INSTALL, SCALE_UP, ENABLE_BACKUPS, RESTORE, FORCE_NEW_CLUSTER, ADD_MEMBERS = (
    block.text for block in _BLOCKS if "deploy/chart" in block.text
)
UPGRADE: Final = "helm upgrade etcd deploy/chart --reset-then-reuse-values --wait"
SERVICE: Final = f"https://etcd-client.{NAMESPACE}.svc:2379"
CA: Final = "/etc/pyetcd/tls/ca.crt"
AWKWARD_TEXT: Final = """a'b"c $(POD) $$ `id` \\ {{ . }}: #"""


class Release:
    """The release `etcd`, in a namespace that enforces the restricted Pod Security Standard."""

    def __init__(self, host: Host, api: Api, kubelet: Kubelet) -> None:
        self.kubelet = kubelet
        self._host = host
        self._api = api
        self._written: list[str] = []
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        api.create("/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        (host.directory / "deploy").symlink_to(ROOT / "deploy")
        host.run(
            "mkdir .kube; cp /etc/kubernetes/super-admin.conf .kube/config;"
            f" kubectl config set-context --current --namespace={NAMESPACE}"
        )

    def run(self, script: str) -> str:
        scripts = self.kubelet.directory / "exec"
        return self._host.run(
            f'kubectl() {{ if [ $1 = exec ]; then sh {scripts}/$2 "${{@:4}}";'
            f' else command kubectl "$@"; fi; }}\n{script}'
        )

    def in_pod(self, command: str) -> str:
        return self.run(f"kubectl exec etcd-0 -- {command}")

    def expect_error(self, command: str, message: str) -> None:
        output = self.run(f"if {command} 2>&1; then exit 1; fi")
        assert message in output, f"{command}: expected {message!r} in {output}"

    def secrets(self) -> list[dict[str, str]]:
        return [self.kubelet.secret(name) for name in ("etcd-root", "etcd-tls")]

    def pod_ids(self) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self._api.get(f"{OBJECTS}/pods")["items"]}

    def verify(self, replicas: int) -> None:
        """Check the membership, that no earlier key is lost, and that a login is required."""

        def has_settled() -> bool:
            listed = self.in_pod("etcdctl member list -w json || echo {}")
            members = json.loads(listed).get("members", [])
            voters = sorted(one.get("name", "") for one in members if not one.get("isLearner"))
            return len(members) == replicas and voters == [f"etcd-{n}" for n in range(replicas)]

        self.run("kubectl rollout status statefulset/etcd")
        wait_for(has_settled, f"{replicas} voters")
        self._written.append(f"key{len(self._written):02}")
        self.in_pod(f"etcdctl put {self._written[-1]} value")
        for number in range(replicas):
            keys = self.run(f"kubectl exec etcd-{number} -- etcdctl get key --prefix --keys-only")
            assert keys.split() == self._written, f"etcd-{number} has {keys.split()}"
        anonymous = "kubectl exec etcd-0 -- env -u ETCDCTL_USER etcdctl get key"
        self.expect_error(anonymous, "user name is empty")


def install(release: Release) -> None:
    """Installing, and connecting with Go's TLS and with the strict checks of Python 3.13"""
    release.run("kubectl create secret generic incomplete --from-literal=tls.crt=x")
    release.run("kubectl create secret generic newline --from-literal=password=$'x\\n'")
    attempt = "helm install etcd deploy/chart --set image=pyetcd --set"
    release.expect_error(f"{attempt} tls.secret=incomplete", "lacks the key tls.key")
    release.expect_error(f"{attempt} rootPasswordSecret=newline", "ends with a newline")
    release.run(INSTALL)
    release.verify(3)
    assert "key00" in release.in_pod(f"env ETCDCTL_ENDPOINTS={SERVICE} {REAL_ETCDCTL} get key00")
    strict = f"""
import http.client, ssl
tls = ssl.create_default_context(cafile="{CA}")
tls.verify_flags |= ssl.VERIFY_X509_STRICT
connection = http.client.HTTPSConnection("{SERVICE.removeprefix("https://")}", context=tls)
connection.request("GET", "/v2/keys")
print(connection.getresponse().status)"""
    assert release.in_pod(shlex.join([sys.executable, "-c", strict])) == "404\n", "v2 is served"


def upgrade(release: Release) -> None:
    """Upgrading, which restarts the members only if their settings change"""
    pods = release.pod_ids()
    release.run(UPGRADE)
    assert pods <= release.pod_ids(), "an upgrade without changes has restarted a member"
    release.run(f"{UPGRADE} --set-literal {shlex.quote(f'env.NOTE={AWKWARD_TEXT}')}")
    release.verify(3)
    assert pods.isdisjoint(release.pod_ids()), "a member has kept its old settings"
    assert release.in_pod("printenv NOTE") == AWKWARD_TEXT + "\n"


def scale(release: Release) -> None:
    """Scaling to five members and to one, then rolling back to three on outdated volumes"""
    revision = json.loads(release.run("helm status etcd -o json"))["version"]
    release.run(SCALE_UP)
    release.verify(5)
    release.run(f"{UPGRADE} --set replicas=1")
    release.verify(1)
    release.run(f"helm rollback etcd {revision} --wait")
    release.verify(3)


def refuse_to_scale(release: Release) -> None:
    """Keeping all pods if the members cannot be removed"""
    release.run("kubectl create secret generic wrong --from-literal=password=wrong")
    pods = release.pod_ids()
    release.expect_error(f"{UPGRADE} --set replicas=1,rootPasswordSecret=wrong", "etcd-scaling")
    assert pods <= release.pod_ids(), "a member has lost its pod"
    release.run(f"{UPGRADE} --set replicas=3,rootPasswordSecret=")
    release.verify(3)


def lose_volume(release: Release) -> None:
    """Replacing a lost volume"""
    release.run("kubectl delete pvc data-etcd-0 --wait=false; kubectl delete pod etcd-0")
    for event in ("create", "condition=Ready"):
        release.run(f"kubectl wait --for={event} pod/etcd-0 --timeout=4m")
    release.verify(3)


def lose_quorum(release: Release) -> None:
    """Forcing a new cluster from the last volume"""
    release.run(FORCE_NEW_CLUSTER)
    assert release.in_pod("etcdctl member list").count("\n") == 1
    wait_for(lambda: release.kubelet.passes("etcd-1", "livenessProbe"), "a waiting pod to be live")
    assert not release.kubelet.passes("etcd-1", "readinessProbe"), "a waiting pod is ready"
    release.run(ADD_MEMBERS)
    release.verify(3)
    assert "ETCD_FORCE_NEW_CLUSTER=true" not in release.in_pod("printenv")


def restore(release: Release) -> None:
    """Backing up to S3, and restoring after the loss of all volumes"""
    variables = [f"{name}={value}" for name, value in os.environ.items() if name.startswith("AWS_")]
    release.run(f"printf '%s\\n' {shlex.join(variables)} > s3.env")
    release.run(ENABLE_BACKUPS)
    status = "etcdctl snapshot status s3://backups/production || true"
    wait_for(lambda: release.in_pod(status), "a backup")
    release.run(RESTORE)
    release.verify(3)
    assert "ETCD_IF_BACKUPS_EXIST=restore" not in release.in_pod("printenv")


def reinstall(release: Release) -> None:
    """Uninstalling, and installing again on the same volumes"""
    release.run("helm uninstall etcd --cascade=foreground --wait")
    release.run(INSTALL)
    release.verify(3)


def use_own_secrets(release: Release) -> None:
    """Switching to existing Secrets, and to clients without TLS"""
    for name, data in zip(("own-root", "own-tls"), release.secrets(), strict=True):
        literals = shlex.join(f"--from-literal={key}={value}" for key, value in data.items())
        release.run(f"kubectl create secret generic {name} {literals}")
    release.run(f"{UPGRADE} --set rootPasswordSecret=own-root,tls.secret=own-tls,tls.clients=false")
    release.verify(3)
    assert release.in_pod("printenv ETCDCTL_ENDPOINTS").startswith("http://")


def run_steps(release: Release, say: Callable[[str], None]) -> None:
    steps = [install, upgrade, scale, refuse_to_scale, lose_volume, lose_quorum, restore]
    first_secrets = None
    for step in [*steps, reinstall, use_own_secrets]:
        say(str(step.__doc__))
        step(release)
        first_secrets = first_secrets or release.secrets()
        assert release.secrets() == first_secrets, "the Secrets were generated again"
    for log in release.kubelet.directory.glob("*.log"):
        for problem in ("Traceback", "unrecognized environment variable"):
            assert problem not in log.read_text(), f"{log} contains: {problem}"
