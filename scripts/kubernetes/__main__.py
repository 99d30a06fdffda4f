"""Tests a kubeadm control plane on pyetcd, and the Helm chart. See tests/faults.md."""

import argparse
import json
import multiprocessing
import os
import shutil
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, Final

from scripts.harness.real_etcd import ETCDCTL as REAL_ETCDCTL
from scripts.kubernetes import chart, kubeadm
from scripts.kubernetes.api import Api
from scripts.kubernetes.host import Host
from scripts.kubernetes.workload import CONFIG_MAPS, PODS, Workload
from scripts.soak.namespaces import CLIENTS, Network, why_not

NODES: Final = (11, 12, 13)
DOWN_SECONDS: Final = 5
ETCDCTL: Final = (
    f"cd /etc/kubernetes/pki/etcd; {REAL_ETCDCTL} --endpoints=https://127.0.0.1:2379"
    " --cacert=ca.crt --cert=peer.crt --key=peer.key"
)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parts = ["kubeadm", "chart"]
    choices = [*parts, *chart.SCENARIOS]
    parser.add_argument("--only", nargs="+", choices=choices, default=parts, help="what to run")
    only = parser.parse_args().only
    if reason := why_not():
        print(f"kubernetes: {reason}", file=sys.stderr)
        return 2
    if "kubeadm" in only:
        # In another process, because it leaves the host's network, which the images' builds need.
        (child := multiprocessing.get_context("fork").Process(target=run_control_planes)).start()
        child.join()
        if child.exitcode:
            return 1
    if names := [name for name in chart.SCENARIOS if name in only or "chart" in only]:
        scenarios = [sys.executable, "-m", "scripts.kubernetes.chart", *names]
        os.execv(sys.executable, [sys.executable, "-m", "scripts.kubernetes.node", *scenarios])
    return 0


def run_control_planes() -> None:
    directory = Path(tempfile.mkdtemp(prefix="kubernetes-"))
    say(f"the hosts' files and logs are in {directory}, and stay there if a check fails")
    with closing(Network([CLIENTS, *NODES])) as network:
        for scenario in (survive_kills, migrate_from_etcd):
            with ExitStack() as stack:
                place = directory / scenario.__name__
                scenario(
                    [stack.enter_context(closing(Host(name, place, network))) for name in NODES]
                )
    shutil.rmtree(directory)
    say("kubeadm passed")


def survive_kills(hosts: list[Host]) -> None:
    say("kubeadm init and join, on pyetcd")
    apis = kubeadm.set_up(hosts, with_pyetcd=True)
    with Workload(apis) as workload:
        workload.wait_rolled_out("app:0")
        kill_during_rollout([leader(hosts)], workload, "app:1")
        kill_during_rollout(hosts, workload, "app:2")
    verify(hosts, apis, workload.acknowledged)


def migrate_from_etcd(hosts: list[Host]) -> None:
    say("kubeadm init and join, on etcd")
    apis = kubeadm.set_up(hosts, with_pyetcd=False)
    with Workload(apis) as workload:
        workload.wait_rolled_out("app:0")
        before = apis[0].versions(PODS)
        say("migrating to pyetcd")
        kubeadm.migrate(hosts)
        assert apis[0].versions(PODS) == before, "the migration has changed pods"
        workload.begin_rollout("app:1")
        workload.wait_rolled_out("app:1")
    verify(hosts, apis, workload.acknowledged)


def kill_during_rollout(hosts: list[Host], workload: Workload, image: str) -> None:
    say(f"killing the member on {', '.join(other.name for other in hosts)} during a rolling update")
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
    say(f"all {len(acknowledged)} acknowledged writes are there, and the members agree")


def say(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, flush=True)


if __name__ == "__main__":
    sys.exit(main())
