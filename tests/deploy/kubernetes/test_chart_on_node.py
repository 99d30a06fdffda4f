"""The manual's commands for the Helm chart, on a real node; see tests/faults.md."""

import json
import os
import re
import shlex
import time
from contextlib import closing
from datetime import UTC, datetime
from secrets import token_hex
from typing import Final

import pytest
import yaml

from scripts.harness.real_etcd import ETCDCTL as REAL_ETCDCTL
from scripts.harness.releases import ROOT
from scripts.harness.s3_server import needs_s3, s3_server
from tests.deploy.kubernetes import node
from tests.deploy.kubernetes.api import wait_for
from tests.deploy.kubernetes.images import IMAGE, OLD_COMMIT, OLD_IMAGE
from tests.deploy.kubernetes.release import UPGRADE, Release, section

pytestmark = [
    pytest.mark.slow,
    pytest.mark.extended,
    pytest.mark.kubernetes,
    pytest.mark.timeout(3600),
]

# The pods request so little CPU time that a busy node can exceed the default timeouts.
_CTL: Final = "etcdctl --command-timeout=30s --dial-timeout=30s"
_S3_PORT: Final = 8333
# How far the continuous backup may lag behind
_BACKUP_SECONDS: Final = 15
_WITHOUT_WAITING: Final = UPGRADE.partition(" --wait")[0]
_AWKWARD_TEXT: Final = """a'b"c $(POD) $$ `id` \\ {{ . }}: #"""
_CLIENT_CERTIFICATES: Final = """
    new="openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    $new -subj /CN=clients -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign,cRLSign
    $new -subj /CN=root -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key \\
        -addext basicConstraints=CA:FALSE
    kubectl create secret generic clients --from-file=ca.crt,tls.crt,tls.key"""


@pytest.fixture(scope="module")
def kubernetes_node():
    """Start a node, unless pytest already runs on one, as it must for parallel tests."""
    if os.environ.get("KUBECONFIG") == str(node.KUBECONFIG):
        yield
        return
    if reason := node.why_not():
        pytest.skip(reason)
    with node.running(), pytest.MonkeyPatch.context() as patch:
        for name, value in node.VARIABLES.items():
            patch.setenv(name, value)
        yield


@pytest.fixture
def release(kubernetes_node, request):
    namespace = "-".join([*request.node.name.split("_")[1:3], token_hex(2)])
    with closing(Release(namespace)) as release:
        print(f"see {release.directory}/transcript")  # noqa: T201 (shown after a failure)
        yield release


def test_install_requires_a_login_and_survives_reinstalling(release):
    release.run("kubectl create secret generic incomplete --from-literal=tls.crt=x")
    release.run("kubectl create secret generic newline --from-literal=password=$'x\\n'")
    release.expect_error(f"{UPGRADE} --set tls.secret=incomplete", "lacks the key tls.key")
    release.expect_error(f"{UPGRADE} --set rootPasswordSecret=newline", "ends with a newline")
    release.install(section("Install on Kubernetes with Helm")[1])
    assert "All 3 members are up" in release.in_pod(f"{_CTL} health || true")
    anonymous = f"kubectl exec etcd-0 -- env -u ETCDCTL_USER {_CTL} get key"
    release.expect_error(anonymous, "user name is empty")
    secrets = release.secret("etcd-root"), release.secret("etcd-tls")
    (release.directory / "ca.crt").write_text(secrets[1]["ca.crt"])
    release.run(f"""kubectl port-forward etcd-0 2379 & trap "kill $!" EXIT
        {REAL_ETCDCTL} --endpoints https://localhost:2379 --cacert ca.crt --dial-timeout=60s \\
            --user root:{secrets[0]["password"]} put key value""")

    release.uninstall()
    release.install()
    assert (release.secret("etcd-root"), release.secret("etcd-tls")) == secrets

    release.uninstall()
    release.run("kubectl delete pvc --all; kubectl delete secret etcd-root etcd-tls")
    release.writer.acknowledged.clear()
    release.install(replicas=1, tls={"clients": False})
    assert not release.in_pod(f"{_CTL} get key"), "the old data has survived a fresh start"


def test_upgrade_and_rollback_cause_no_outage(release):
    release.run(f"mkdir old; git -C '{ROOT}' archive {OLD_COMMIT} deploy/chart | tar -C old -x")
    # The recovery procedures of 1.8 leave these values behind.
    leftovers = {"ETCD_FORCE_NEW_CLUSTER": "", "ETCD_IF_BACKUPS_EXIST": ""}
    release.install(UPGRADE.replace("deploy/", "old/deploy/"), image=OLD_IMAGE, env=leftovers)

    def identities() -> object:
        objects = release.get("pvc,service,statefulset", ".items[*].metadata.uid")
        return objects, release.secret("etcd-root"), release.secret("etcd-tls")

    before, pods = identities(), release.pod_ids()
    release.run("helm get values etcd -o yaml > etcd.yaml")
    with release.without_outage():
        release.run(UPGRADE)
        assert release.pod_ids() == pods, "the new chart alone has restarted a member"
        release.upgrade(image=IMAGE, env={"NOTE": _AWKWARD_TEXT})
        assert release.in_pod("printenv NOTE") == _AWKWARD_TEXT + "\n"
        release.upgrade("helm rollback etcd 1 --wait=legacy --timeout 15m")
    assert release.get("pod etcd-0", ".spec.containers[0].image") == OLD_IMAGE
    assert identities() == before


def test_scale_changes_finish_although_helm_times_out(release):
    release.install()
    pods = release.pod_ids()
    release.run("kubectl create secret generic wrong --from-literal=password=wrong")
    release.expect_error(f"{UPGRADE} --set replicas=1,rootPasswordSecret=wrong", "refusing")
    assert release.pod_ids() == pods, "a member has lost its pod"
    with release.without_outage():
        release.edit(replicas=5)
        release.expect_error(f"{UPGRADE} --timeout 60s", "FAILED: context deadline exceeded")
        release.upgrade(disruptionBudget=False)
    release.upgrade(replicas=1)
    # Two of the volumes now hold the data of removed members.
    release.upgrade("helm rollback etcd 1 --wait=legacy --timeout 15m", replicas=3)


def test_credentials_can_change_before_scaling(release):
    release.install(replicas=1)
    release.run(f"""
        kubectl exec -i etcd-0 -- {_CTL} user passwd root --interactive=false <<< changed
        kubectl patch secret etcd-root -p '{{"stringData": {{"password": "changed"}}}}'""")
    release.run(_CLIENT_CERTIFICATES)
    release.connect("tls.crt", "tls.key")
    release.upgrade(replicas=3)
    with release.without_outage():
        release.upgrade(tls={"clientSecret": "clients"})
    assert "changed" not in release.in_pod("printenv")
    release.upgrade(replicas=1)


def test_kubectl_apply_installs_upgrades_and_scales(release):
    create_secrets, values, apply_after_job = section("With kubectl apply")
    apply = "helm template etcd deploy/chart -f etcd.yaml | kubectl apply -f -"
    # Argo CD runs the Job before anything else exists.
    release.run(apply_after_job.rpartition("&&")[0])
    release.run(create_secrets)
    release.install(apply, image=OLD_IMAGE, **yaml.safe_load(values))
    with release.without_outage():
        release.run(apply)
        release.upgrade(apply, image=IMAGE)
    release.upgrade(apply_after_job, replicas=1)


def test_subchart_installs_and_scales(release):
    """The namespace has a quota that requires CPU limits, and the root file system is read-only."""
    release.name = "shop-etcd"
    release.create("ResourceQuota", "quota", {"hard": {"limits.cpu": "20"}})
    wait_for(lambda: release.get("quota quota", ".status.used"), "the quota")
    release.run(f"""helm create shop
        rm shop/templates/deployment.yaml
        echo {shlex.quote(section("As a subchart")[0])} >> shop/Chart.yaml
        helm dependency build shop""")
    command = """(echo etcd:; sed 's/^/  /' etcd.yaml) > shop.yaml
        helm upgrade --install shop shop -f shop.yaml --wait=legacy --timeout 15m"""
    release.install(
        command,
        enabled=True,
        replicas=1,
        resources=release.values["resources"] | {"limits": {"cpu": "2"}},
        podSecurityContext={"runAsUser": 10001, "fsGroup": 10001},
        securityContext={"readOnlyRootFilesystem": True},
    )
    # The names stay, even without the value that has chosen them.
    release.run("sed -i /^enabled:/d etcd.yaml")
    release.upgrade(command, replicas=3)
    assert release.get("service shop", ".spec.ports[*].port") == "80"


def test_member_down_refuses_upgrades_that_would_stop_writes(release):
    release.install()
    with release.without_outage():
        # A setting breaks the last pod, and reverting it is allowed.
        mistake = "--set env.ETCD_HEARTBEAT_INTERVAL=never"
        release.run(f"{_WITHOUT_WAITING} {mistake}")
        _wait_for_crash_loop(release, "etcd-2")
        # Helm must not give up on such a pod, because that of a removed member looks the same.
        release.expect_error(f"{UPGRADE} {mistake} --no-hooks --timeout 15s", "deadline")
        release.upgrade()

        # Only the first pod runs out of memory.
        small = "resources.limits.memory=16Mi,resources.requests.memory=16Mi"
        release.run(f"{_WITHOUT_WAITING} --set updateStrategy=OnDelete,{small}")
        release.run("kubectl delete pod etcd-0")
        _wait_for_crash(release, "etcd-0")
        pods = release.pod_ids()
        release.edit(resources=release.values["resources"] | {"limits": {"memory": "3Gi"}})
        release.expect_error(UPGRADE, "restarting etcd-2 would stop all writes")
        assert "etcd-0" in release.run("kubectl logs job/etcd-scaling")
        release.expect_error(f"{UPGRADE} --set replicas=1", "would have no quorum")
        assert release.pod_ids() == pods
        release.upgrade(*section("Upgrade while a member is down"))


def test_lost_volume_is_replaced_without_an_outage(release):
    release.install()
    with release.without_outage():
        release.break_volumes(0)
        release.expect_error(f"{UPGRADE} --set env.NOTE=new", "would stop all writes")
        release.expect_error(f"{UPGRADE} --set forceNewCluster=etcd-1", "has a quorum")
        release.edit(networkPolicy={"clients": [{"namespaceSelector": {}}]})
        release.run(_WITHOUT_WAITING)
        release.run("kubectl delete pvc data-etcd-0 --wait=false; kubectl delete pod etcd-0")
        release.verify()


def test_no_ready_pod_is_needed_for_a_repair(release):
    (repair,) = section("Repair a cluster without a ready pod")
    mistyped = f"{UPGRADE} --timeout 10s --set image={IMAGE}-typo,imagePullPolicy=Never"
    release.expect_error(mistyped, "Error")
    release.install(repair)
    release.uninstall()
    release.run(f"{_WITHOUT_WAITING} --set replicas=1")
    release.install(repair)


def test_lost_quorum_3_recovers_from_the_survivor(release):
    _lose_quorum(release, replicas=3, survivors=(0,))


def test_lost_quorum_5_recovers_from_the_newest_survivor(release):
    _lose_quorum(release, replicas=5, survivors=(3, 1))


def _lose_quorum(release: Release, replicas: int, survivors: tuple[int, ...]) -> None:
    examine, stop, force, add_members = section("Recover from lost quorum")
    lost = [number for number in range(replicas) if number not in survivors]
    release.install(replicas=replicas)
    release.break_volumes(*lost)

    def last_entry(number: int) -> tuple[int, int]:
        report = release.run(examine.strip().replace("etcd-0", f"etcd-{number}") + " || true")
        ((index, term),) = re.findall(r"last entry: (\d+)@(\d+)", report)
        return int(term), int(index)

    chosen, *others = sorted(survivors, key=last_entry, reverse=True)
    claims = " ".join(f"data-etcd-{number}" for number in lost)
    release.run(stop.replace("data-etcd-1 data-etcd-2", claims))
    release.run(force.replace("etcd-0", f"etcd-{chosen}"))
    release.wait_for_write()
    release.expect_error(f"{UPGRADE} --set forceNewCluster=etcd-{lost[0]}", "already been forced")
    for number in others:
        release.run(f"kubectl wait --for=jsonpath=.status.phase=Running pod/etcd-{number}")
        release.expect_error(f"kubectl exec etcd-{number} -- etcdctl get key", "Error")
    release.upgrade(add_members)
    assert "FORCE" not in release.in_pod("printenv", chosen)
    for number in others:
        assert ".wal" in release.in_pod("find /var/lib/pyetcd/data/set-aside", number)


@needs_s3
def test_restore_recovers_the_latest_state_and_an_earlier_time(release):
    enable_backups, restore_latest = section("Back up and restore")
    with s3_server(release.directory / "s3", _S3_PORT, host=node.ADDRESS):
        lines = [f"{name}={text}\n" for name, text in os.environ.items() if name.startswith("AWS_")]
        (release.directory / "s3.env").write_text("".join(lines))
        release.install()
        # This leaves two claims with the old cluster's data.
        release.upgrade(enable_backups, replicas=1)
        status = "etcdctl snapshot status s3://backups/production || true"
        wait_for(lambda: release.in_pod(status), "a backup")
        stop, _, rest = restore_latest.partition("\n")
        began = time.time()
        release.run(stop)
        release.writer.forget(began - _BACKUP_SECONDS, time.time())
        release.upgrade(rest)
        assert "ETCD_IF_BACKUPS_EXIST" not in release.in_pod("printenv")
        release.upgrade(replicas=3)
        _restore_earlier_time(release)


def _restore_earlier_time(release: Release) -> None:
    moment = datetime.now(UTC).replace(microsecond=0)
    time.sleep(_BACKUP_SECONDS)
    release.in_pod(f"{_CTL} put mistake value")
    time.sleep(_BACKUP_SECONDS)
    pod = json.loads(release.get("statefulset etcd", ".spec.template.spec"))
    release.run("kubectl delete statefulset etcd --cascade=foreground")
    release.writer.forget(moment.timestamp() - _BACKUP_SECONDS, time.time())
    names = [f"etcd-{number}" for number in range(3)]
    (member,) = pod["containers"]
    (peers,) = (entry for entry in member["env"] if entry["name"] == "ETCD_INITIAL_CLUSTER")
    script = f"""cd /tmp
        etcdctl snapshot restore s3://backups/production --at {moment.isoformat()} \\
            --initial-cluster {peers["value"]}
        for name in {" ".join(names)}; do
            mv /mnt/$name/data /mnt/$name/old; mv $name.etcd /mnt/$name/data
        done"""
    container = {key: member[key] for key in ("name", "image", "securityContext", "envFrom")}
    container["command"] = ["sh", "-ec", script]
    container["volumeMounts"] = [{"name": name, "mountPath": f"/mnt/{name}"} for name in names]
    pod |= {"containers": [container], "restartPolicy": "Never"}
    pod["volumes"] = [
        {"name": name, "persistentVolumeClaim": {"claimName": f"data-{name}"}} for name in names
    ]
    release.create("Pod", "restore", pod)
    release.run("""kubectl wait --for=jsonpath=.status.phase=Succeeded pod/restore --timeout=3m
        kubectl delete pod restore""")
    release.upgrade(f"{UPGRADE} --no-hooks")
    assert not release.in_pod(f"{_CTL} get mistake")


def _wait_for_crash_loop(release: Release, pod: str) -> None:
    """Wait until Kubernetes leaves the pod alone for at least 40 seconds."""
    path = ".status.containerStatuses[0].state.waiting.message"
    is_long = re.compile(r"back-off (40s|\dm)").search
    wait_for(lambda: is_long(release.get(f"pod {pod} --ignore-not-found", path)), "a crash loop")


def _wait_for_crash(release: Release, pod: str) -> None:
    path = ".status.containerStatuses[0].lastState.terminated"
    wait_for(lambda: release.get(f"pod {pod} --ignore-not-found", path), f"{pod} to crash")
