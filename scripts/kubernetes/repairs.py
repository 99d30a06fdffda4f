"""Scenarios in which the chart's cluster is already in trouble."""

import json
import os
import re
import time
from datetime import UTC, datetime
from typing import Final

from scripts.harness.s3_server import s3_server
from scripts.kubernetes import node
from scripts.kubernetes.api import wait_for
from scripts.kubernetes.images import IMAGE
from scripts.kubernetes.release import UPGRADE, Release, section

_S3_PORT: Final = 8333
# How far the continuous backup may lag behind
_BACKUP_SECONDS: Final = 15
_WITHOUT_WAITING: Final = UPGRADE.partition(" --wait")[0]


def upgrade_while_down(release: Release) -> None:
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


def replace_volume(release: Release) -> None:
    release.install()
    with release.without_outage():
        release.break_volumes(0)
        release.expect_error(f"{UPGRADE} --set env.NOTE=new", "would stop all writes")
        release.expect_error(f"{UPGRADE} --set forceNewCluster=etcd-1", "has a quorum")
        release.edit(networkPolicy={"clients": [{"namespaceSelector": {}}]})
        release.run(_WITHOUT_WAITING)
        release.run("kubectl delete pvc data-etcd-0 --wait=false; kubectl delete pod etcd-0")
        release.verify()


def repair_without_ready_pod(release: Release) -> None:
    (repair,) = section("Repair a cluster without a ready pod")
    mistyped = f"{UPGRADE} --timeout 10s --set image={IMAGE}-typo,imagePullPolicy=Never"
    release.expect_error(mistyped, "Error")
    release.install(repair)
    release.uninstall()
    release.run(f"{_WITHOUT_WAITING} --set replicas=1")
    release.install(repair)


def lose_quorum(release: Release, replicas: int, survivors: tuple[int, ...]) -> None:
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


def restore(release: Release) -> None:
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
    release.in_pod("etcdctl put mistake value")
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
    assert not release.in_pod("etcdctl get mistake")


def _wait_for_crash_loop(release: Release, pod: str) -> None:
    """Wait until Kubernetes leaves the pod alone for at least 40 seconds."""
    path = ".status.containerStatuses[0].state.waiting.message"
    is_long = re.compile(r"back-off (40s|\dm)").search
    wait_for(lambda: is_long(release.get(f"pod {pod} --ignore-not-found", path)), "a crash loop")


def _wait_for_crash(release: Release, pod: str) -> None:
    path = ".status.containerStatuses[0].lastState.terminated"
    wait_for(lambda: release.get(f"pod {pod} --ignore-not-found", path), f"{pod} to crash")
