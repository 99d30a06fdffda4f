"""pyetcd as the store of a control plane that kubeadm sets up; see tests/faults.md."""

import json
import time
from contextlib import ExitStack, closing
from typing import Any, Final

import pytest

from scripts.harness.real_etcd import ETCDCTL as REAL_ETCDCTL
from scripts.soak.namespaces import CLIENTS, Network, private_network, why_not
from tests.deploy.kubernetes import kubeadm
from tests.deploy.kubernetes.api import Api
from tests.deploy.kubernetes.host import Host, missing_programs
from tests.deploy.kubernetes.workload import CONFIG_MAPS, PODS, Workload

pytestmark = [
    pytest.mark.slow,
    pytest.mark.extended,
    pytest.mark.kubernetes,
    pytest.mark.timeout(3600),
]

NODES: Final = (11, 12, 13)
DOWN_SECONDS: Final = 5
ETCDCTL: Final = (
    f"cd /etc/kubernetes/pki/etcd; {REAL_ETCDCTL} --endpoints=https://127.0.0.1:2379"
    " --cacert=ca.crt --cert=peer.crt --key=peer.key"
)


@pytest.fixture
def hosts(tmp_path):
    if reason := why_not() or missing_programs("kubeadm"):
        pytest.skip(reason)
    with (
        private_network(),
        closing(Network([CLIENTS, *NODES])) as network,
        ExitStack() as stack,
    ):
        yield [stack.enter_context(closing(Host(name, tmp_path, network))) for name in NODES]


def test_kubeadm_cluster_survives_killed_members(hosts):
    apis = kubeadm.set_up(hosts, with_pyetcd=True)
    with Workload(apis) as workload:
        workload.wait_rolled_out("app:0")
        kill_during_rollout([leader(hosts)], workload, "app:1")
        kill_during_rollout(hosts, workload, "app:2")
    verify(hosts, apis, workload.acknowledged)


def test_kubeadm_cluster_migrates_from_etcd(hosts):
    apis = kubeadm.set_up(hosts, with_pyetcd=False)
    with Workload(apis) as workload:
        workload.wait_rolled_out("app:0")
        before = apis[0].versions(PODS)
        kubeadm.migrate(hosts)
        assert apis[0].versions(PODS) == before, "the migration has changed pods"
        workload.begin_rollout("app:1")
        workload.wait_rolled_out("app:1")
    verify(hosts, apis, workload.acknowledged)


def kill_during_rollout(hosts: list[Host], workload: Workload, image: str) -> None:
    workload.begin_rollout(image)
    time.sleep(1)
    for host in hosts:
        host.kill("etcd")
    time.sleep(DOWN_SECONDS)
    for host in hosts:
        host.held.clear()
    workload.wait_rolled_out(image)


def leader(hosts: list[Host]) -> Host:
    statuses = {host: status(host) for host in hosts}
    return next(
        host
        for host, response in statuses.items()
        if response["leader"] == response["header"]["member_id"]
    )


def status(host: Host) -> Any:
    return json.loads(host.run(f"{ETCDCTL} endpoint status -w json"))[0]["Status"]


def verify(hosts: list[Host], apis: list[Api], acknowledged: list[str]) -> None:
    assert acknowledged, "no write has succeeded"
    for host, api in zip(hosts, apis, strict=True):
        lost = set(acknowledged) - api.versions(CONFIG_MAPS, page_size=20).keys()
        assert not lost, f"{host.name} has lost {sorted(lost)}"
        assert api.versions(PODS) == apis[0].versions(PODS), f"{host.name} lists other pods"
        assert "pyetcd" in host.manifests()["etcd"]["spec"]["containers"][0]["image"], "no patch"
        log = (host.directory / "etcd.log").read_text()
        assert "etcd" not in host.crashed, f"the member on {host.name} has exited"
        assert "Traceback" not in log, f"the member on {host.name} has logged a traceback"
        assert not status(host).get("isLearner"), f"{host.name} was not promoted"
    revision = status(hosts[0])["header"]["revision"]
    contents = {host.run(f"{ETCDCTL} get / --prefix --rev={revision} --hex") for host in hosts}
    assert len(contents) == 1, f"the members differ at revision {revision}"
