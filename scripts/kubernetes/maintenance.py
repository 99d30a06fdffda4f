"""Scenarios in which the chart deploys and changes a healthy cluster."""

import shlex
from typing import Final

import yaml

from scripts.harness.real_etcd import ETCDCTL as REAL_ETCDCTL
from scripts.kubernetes.api import wait_for
from scripts.kubernetes.host import ROOT
from scripts.kubernetes.images import IMAGE, OLD_COMMIT, OLD_IMAGE
from scripts.kubernetes.release import UPGRADE, Release, section

_AWKWARD_TEXT: Final = """a'b"c $(POD) $$ `id` \\ {{ . }}: #"""
_CLIENT_CERTIFICATES: Final = """
    new="openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    $new -subj /CN=clients -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign,cRLSign
    $new -subj /CN=root -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key \\
        -addext basicConstraints=CA:FALSE
    kubectl create secret generic clients --from-file=ca.crt,tls.crt,tls.key"""


def install(release: Release) -> None:
    release.run("kubectl create secret generic incomplete --from-literal=tls.crt=x")
    release.run("kubectl create secret generic newline --from-literal=password=$'x\\n'")
    release.expect_error(f"{UPGRADE} --set tls.secret=incomplete", "lacks the key tls.key")
    release.expect_error(f"{UPGRADE} --set rootPasswordSecret=newline", "ends with a newline")
    release.install(section("Install on Kubernetes with Helm")[1])
    assert "All 3 members are up" in release.in_pod("etcdctl health || true")
    anonymous = "kubectl exec etcd-0 -- env -u ETCDCTL_USER etcdctl get key"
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
    assert not release.in_pod("etcdctl get key"), "the old data has survived a fresh start"


def upgrade(release: Release) -> None:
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


def scale(release: Release) -> None:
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


def change_credentials(release: Release) -> None:
    release.install(replicas=1)
    release.run("""
        kubectl exec -i etcd-0 -- etcdctl user passwd root --interactive=false <<< changed
        kubectl patch secret etcd-root -p '{"stringData": {"password": "changed"}}'""")
    release.run(_CLIENT_CERTIFICATES)
    release.connect("tls.crt", "tls.key")
    release.upgrade(replicas=3)
    with release.without_outage():
        release.upgrade(tls={"clientSecret": "clients"})
    assert "changed" not in release.in_pod("printenv")
    release.upgrade(replicas=1)


def apply_with_kubectl(release: Release) -> None:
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


def deploy_as_subchart(release: Release) -> None:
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
