"""Sets up a control plane with kubeadm, and migrates it with the commands in the manual."""

import secrets
import shutil
from typing import Final

from scripts.harness.page import blocks, manual_page
from tests.deploy.kubernetes.api import Api, wait_for
from tests.deploy.kubernetes.host import Host

_BLOCKS: Final = blocks(manual_page("kubernetes.md").partition("kubeadm\n")[2])
PATCH, STOP_API_SERVER, SAVE_SNAPSHOT, REPLACE_MEMBER = (block.text for block in _BLOCKS)
PATCHES: Final = "--patches=/etc/kubernetes/patches"
# The phases that need a real kubelet or container runtime.
SKIPPED_IN_INIT: Final = (
    "preflight,kubelet-start,wait-control-plane,mark-control-plane,kubelet-finalize,addon"
)
SKIPPED_IN_JOIN: Final = (
    "preflight,kubelet-start,kubelet-wait-bootstrap,wait-control-plane,"
    "control-plane-join/mark-control-plane"
)


def set_up(hosts: list[Host], *, with_pyetcd: bool) -> list[Api]:
    """Run `kubeadm init` on the first host and `kubeadm join` on the others."""
    first = hosts[0]
    token = first.run("kubeadm token generate").strip()
    shared = f"--token={token} --certificate-key={secrets.token_hex(32)}"
    shared += f" --cri-socket=unix:///none {PATCHES if with_pyetcd else ''}"
    for host in hosts:
        (host.kubernetes_dir / "patches").mkdir()
        (host.kubernetes_dir / "patches" / "etcd.yaml").write_text(PATCH)
        command = (
            f"init --control-plane-endpoint={first.address} --upload-certs"
            f" --kubernetes-version=$(kubeadm version -o short) --skip-phases={SKIPPED_IN_INIT}"
            if host is first
            else f"join {first.address}:6443 --control-plane --skip-phases={SKIPPED_IN_JOIN}"
            " --discovery-token-unsafe-skip-ca-verification"
        )
        host.run(f"kubeadm {command} {shared} --apiserver-advertise-address={host.address}")
        publish_member(Api(first, first), host)
    return [Api(host, first) for host in hosts]


def publish_member(api: Api, host: Host) -> None:
    """Create the mirror pod in which `kubeadm join` looks up a member's URL."""
    pod = host.manifests()["etcd"]
    pod["metadata"]["name"] = f"etcd-{host.name}"
    pod["metadata"]["annotations"]["kubernetes.io/config.mirror"] = "mirror"
    pod["spec"]["nodeName"] = host.name
    api.create("/api/v1/nodes", {"metadata": {"name": host.name}})
    api.create("/api/v1/namespaces/kube-system/pods", pod)


def migrate(hosts: list[Host]) -> None:
    for host in hosts:
        host.run(STOP_API_SERVER)
    wait_for(
        lambda: not any(other.is_running("kube-apiserver") for other in hosts), "the API servers"
    )
    hosts[0].run(SAVE_SNAPSHOT)
    for host in hosts[1:]:
        shutil.copy(hosts[0].directory / "etcd.snapshot", host.directory)
    peers = ",".join(f"{other.name}=https://{other.address}:2380" for other in hosts)
    for host in hosts:
        host.run(f"PEERS={peers}\n{REPLACE_MEMBER}")
