"""What the Helm chart renders. `make test-kubernetes` installs it and runs its pods."""

import base64
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
from contextlib import suppress
from copy import deepcopy
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import yaml

from pyetcd.config import Config, parse
from tests.deploy import cis
from tests.deploy.lookups import existing

ROOT = Path(__file__).parents[2]
HELM = shutil.which("helm", path=ROOT / "build" / "helm" / "bin") or shutil.which("helm")
CHART = ROOT / "deploy" / "chart"
ALERTS = ROOT / "pyetcd" / "monitoring" / "alerts.yaml"

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(HELM is None, reason="helm is missing: run `make helm`"),
]


def template(
    *flags: str, release: str = "etcd", chart: Path = CHART
) -> subprocess.CompletedProcess[str]:
    command = [str(HELM), "template", release, str(chart)]
    command += ["--namespace=store", "--set=image=pyetcd", *flags]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@cache
def render(*flags: str, release: str = "etcd", chart: Path = CHART) -> dict[str, Any]:
    """Return the objects by KIND/NAME, without the hash in the Job's name."""
    done = template(*flags, release=release, chart=chart)
    assert done.returncode == 0, done.stderr
    objects = yaml.load_all(done.stdout, yaml.CSafeLoader)
    named = {f"{found['kind']}/{found['metadata']['name']}": found for found in objects if found}
    return {re.sub("-[0-9a-f]{8}$", "", name): found for name, found in named.items()}


def expand(text: str, variables: dict[str, str]) -> str:
    """Replace $(NAME) and $$ as the kubelet does in commands and variables."""
    return re.sub(
        r"\$\$|\$\(([^)]*)\)",
        lambda found: "$" if found[0] == "$$" else variables.get(found[1], found[0]),
        text,
    )


def pod_of(workload: Any) -> Any:
    return workload["spec"]["template"]["spec"]


def variables_of(objects: dict[str, Any], pod: str = "etcd-0") -> dict[str, str]:
    variables = {"POD": pod}
    for variable in pod_of(objects["StatefulSet/etcd"])["containers"][0]["env"]:
        if "value" in variable:
            variables[variable["name"]] = expand(variable["value"], variables)
    return variables


def config_of(objects: dict[str, Any], pod: str = "etcd-0") -> Config:
    return parse([], variables_of(objects, pod))


@pytest.mark.parametrize("replicas", [1, 7])
def test_members_know_each_other(replicas: int) -> None:
    objects = render(f"--set=replicas={replicas}")
    pods = [f"etcd-{number}" for number in range(objects["StatefulSet/etcd"]["spec"]["replicas"])]
    assert len(pods) == replicas
    for pod in pods:
        config = config_of(objects, pod)
        assert config.name == pod
        assert config.initial_cluster == {
            name: (f"https://{name}.etcd.store.svc:2380",) for name in pods
        }
        assert config.max_learners >= replicas - 1


def test_defaults_require_tls_and_a_password() -> None:
    config = config_of(render())
    assert config.root_password is not None
    assert not config.enable_v2
    assert variables_of(render())["ETCD_AUDIT_LOG"] == "true"
    assert config.listen_client_urls == ("https://0.0.0.0:2379",)
    assert config.listen_peer_urls == ("https://0.0.0.0:2380",)
    assert config.peer_tls.trusted_ca_file == "/etc/pyetcd/tls/ca.crt"
    assert config.peer_tls.allowed_hosts == {"etcd-0.etcd.store.svc"}


def test_client_certificates_meet_the_cis_benchmark_and_replace_the_password() -> None:
    objects = render("--set=tls.clientSecret=users")
    assert cis.failed_checks(variables_of(render())) == ["2.2", "2.7"]
    assert cis.failed_checks(variables_of(objects)) == []
    assert config_of(objects).client_tls.trusted_ca_file == "/etc/pyetcd/clients/ca.crt"
    for name in ("StatefulSet/etcd", "Job/etcd-scaling"):
        pod = pod_of(objects[name])
        (container,) = pod["containers"]
        assert "secretKeyRef" not in json.dumps(container)
        assert {"name": "ETCDCTL_KEY", "value": "/etc/pyetcd/clients/tls.key"} in container["env"]
        assert {"name": "clients", "mountPath": "/etc/pyetcd/clients"} in container["volumeMounts"]
        secrets = {volume["name"]: volume["secret"]["secretName"] for volume in pod["volumes"]}
        assert secrets["clients"] == "users"


@pytest.mark.parametrize("name", ["StatefulSet/etcd", "Job/etcd-scaling"])
def test_pods_meet_the_restricted_standard(name: str) -> None:
    pod = pod_of(render()[name])
    (container,) = pod["containers"]
    assert pod["securityContext"]["runAsNonRoot"]
    assert pod["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
    assert container["securityContext"]["allowPrivilegeEscalation"] is False
    assert container["securityContext"]["capabilities"] == {"drop": ["ALL"]}


@pytest.mark.parametrize("name", ["StatefulSet/etcd", "Job/etcd-scaling"])
def test_only_openshift_chooses_the_group_of_the_volumes(name: str) -> None:
    context = pod_of(render()[name])["securityContext"]
    assert context["fsGroup"] == 999
    pod = pod_of(render("--set=openshift=true")[name])
    assert pod["securityContext"] == {key: context[key] for key in context.keys() - {"fsGroup"}}
    assert not re.search("runAsUser|runAsGroup", json.dumps(pod))


def test_members_get_the_zones_the_priority_and_the_annotations() -> None:
    zones = {"topologyKey": "zone", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    racks = zones | {"topologyKey": "rack", "labelSelector": {"matchLabels": {"tier": "store"}}}
    values = {
        "topologySpreadConstraints": [zones, racks],
        "priorityClassName": "1",
        "podAnnotations": {"example.com/scrape": "true"},
    }
    objects = render(*(f"--set-json={key}={json.dumps(value)}" for key, value in values.items()))
    members = objects["StatefulSet/etcd"]["spec"]
    pod = members["template"]["spec"]
    own_zones = zones | {"labelSelector": members["selector"]}
    assert pod["topologySpreadConstraints"] == [own_zones, racks]
    assert pod["priorityClassName"] == "1"
    assert members["template"]["metadata"]["annotations"] == values["podAnnotations"]
    default = render()["StatefulSet/etcd"]["spec"]["template"]
    assert default["spec"].keys().isdisjoint(values)
    assert default["metadata"].keys() == {"labels"}


def test_client_service_routes_only_to_ready_members() -> None:
    objects = render()
    assert objects["Service/etcd"]["spec"]["publishNotReadyAddresses"]
    service = objects["Service/etcd-client"]["spec"]
    assert "publishNotReadyAddresses" not in service
    for name, matches in (("StatefulSet/etcd", True), ("Job/etcd-scaling", False)):
        labels = objects[name]["spec"]["template"]["metadata"]["labels"]
        assert (service["selector"].items() <= labels.items()) == matches


@pytest.mark.parametrize("flags", [(), ("--set=replicas=7",)])
def test_quorum_survives_a_drain_a_rollout_and_the_loss_of_a_node(flags: tuple[str, ...]) -> None:
    objects = render(*flags)
    members = objects["StatefulSet/etcd"]["spec"]
    pod, selector = members["template"]["spec"], members["selector"]
    budget = {"maxUnavailable": 1, "selector": selector}
    assert objects["PodDisruptionBudget/etcd"]["spec"] == budget
    apart = [{"topologyKey": "kubernetes.io/hostname", "labelSelector": selector}]
    rules = pod["affinity"]["podAntiAffinity"]
    assert rules == {"requiredDuringSchedulingIgnoredDuringExecution": apart}
    assert members["updateStrategy"] == {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}
    for probe, path in (("startup", "/livez"), ("liveness", "/livez"), ("readiness", "/readyz")):
        assert pod["containers"][0][f"{probe}Probe"]["httpGet"]["path"] == path
    assert variables_of(objects)["ETCD_INITIAL_CLUSTER_STATE"] == "auto"
    assert config_of(objects).initial_cluster_token == "etcd.store.svc"


def test_data_and_secrets_outlast_the_pods_and_the_release() -> None:
    objects = render()
    members = objects["StatefulSet/etcd"]["spec"]
    assert "persistentVolumeClaimRetentionPolicy" not in members
    [claim] = members["volumeClaimTemplates"]
    mounts = members["template"]["spec"]["containers"][0]["volumeMounts"]
    [path] = (mount["mountPath"] for mount in mounts if mount["name"] == claim["metadata"]["name"])
    assert config_of(objects).data_dir.is_relative_to(path)
    for name in ("Secret/etcd-root", "Secret/etcd-tls"):
        assert objects[name]["metadata"]["annotations"] == {"helm.sh/resource-policy": "keep"}


def test_secrets_are_random_and_reach_only_those_who_need_them() -> None:
    objects = render("--set=tls.clientSecret=users")
    password = objects["Secret/etcd-root"]["data"]["password"]
    assert len(base64.b64decode(password)) >= 32
    assert password != render()["Secret/etcd-root"]["data"]["password"]
    assert objects["Secret/etcd-tls"]["data"].keys() == {"ca.crt", "tls.crt", "tls.key"}
    member, job = (pod_of(objects[name]) for name in ("StatefulSet/etcd", "Job/etcd-scaling"))
    ca, *keys = (volume["secret"] for volume in (*job["volumes"], *member["volumes"]))
    assert ca["items"] == [{"key": "ca.crt", "path": "ca.crt"}]
    assert {secret["defaultMode"] for secret in keys} == {0o440}
    assert member["automountServiceAccountToken"] is job["automountServiceAccountToken"] is False
    assert objects["ConfigMap/etcd-scaling"]["data"] == {
        "CHART": "pyetcd",
        "RUNNING_REPLICAS": "3",
        "RUNNING_ROLLOUT": job_variables(objects)["ROLLOUT"],
        "ETCDCTL_ENDPOINTS": "https://etcd-client.store.svc:2379",
        "ETCDCTL_CACERT": "/etc/pyetcd/tls/ca.crt",
    }
    assert not re.search("INSECURE|SKIP_|LoadBalancer|NodePort|hostNetwork", str(objects))


def job_variables(objects: dict[str, Any]) -> dict[str, str]:
    (container,) = pod_of(objects["Job/etcd-scaling"])["containers"]
    return {variable["name"]: variable.get("value", "") for variable in container["env"]}


def test_job_runs_before_every_change_and_needs_nothing_before_the_installation() -> None:
    for objects in (render(), render("--set=tls.clientSecret=users")):
        job = objects["Job/etcd-scaling"]
        assert job["metadata"]["annotations"]["helm.sh/hook"] == "pre-upgrade,pre-rollback"
        text = json.dumps(job)
        assert len(re.findall('Ref"|"secretName"', text)) == text.count('"optional": true')
        _, *arguments = pod_of(job)["containers"][0]["command"]
        assert expand(arguments[-1], {}) == (CHART / "before_upgrade.py").read_text()
        subprocess.run([sys.executable, *arguments], env=job_variables(objects), check=True)


def test_job_knows_whether_an_upgrade_restarts_the_members() -> None:
    running = render()["ConfigMap/etcd-scaling"]["data"]["RUNNING_ROLLOUT"]
    assert job_variables(render("--set=prometheus.enabled=true"))["ROLLOUT"] == running
    for change in ("image=new", "podAnnotations.owner=new"):
        assert job_variables(render(f"--set={change}"))["ROLLOUT"] not in (running, "")
    held = render("--set=image=new,updateStrategy=OnDelete")
    assert held["StatefulSet/etcd"]["spec"]["updateStrategy"]["type"] == "OnDelete"
    assert job_variables(held)["ROLLOUT"] == ""


def test_kubectl_apply_never_changes_an_existing_job() -> None:
    flags = "--set=image=new", "--set=replicas=7", "--set=replicas=1", "--is-upgrade"
    names = [render(flag)["Job/etcd-scaling"]["metadata"]["name"] for flag in flags]
    assert len(set(names)) == len(flags)
    assert names[-1] == "etcd-scaling"
    assert max(len(found["metadata"]["name"]) for found in render(release="a" * 52).values()) <= 63
    assert {found["metadata"]["namespace"] for found in render().values()} == {"store"}


@pytest.mark.parametrize(
    ("pod", "flag", "output"),
    [("etcd-3", "true", "etcd true"), ("etcd-3", "", "etcd false"), ("etcd-0", "true", "sleep")],
)
def test_only_the_named_pod_runs_a_member_during_a_recovery(
    tmp_path: Path, pod: str, flag: str, output: str
) -> None:
    objects = render("--set=replicas=5,forceNewCluster=etcd-3")
    assert objects["ConfigMap/etcd-scaling"]["data"]["IS_FORCED"] == "true"
    assert job_variables(objects)["FORCED_POD"] == "etcd-3"
    # A fixed value would force the pod again if it restarted while the others were joining.
    source = {"configMapKeyRef": {"name": "etcd-scaling", "key": "IS_FORCED", "optional": True}}
    (container,) = pod_of(objects["StatefulSet/etcd"])["containers"]
    assert {"name": "IS_FORCED", "valueFrom": source} in container["env"]
    for name in ("etcd", "sleep"):
        (tmp_path / name).write_text(f"#!/bin/sh\necho {name} $ETCD_FORCE_NEW_CLUSTER")
        (tmp_path / name).chmod(0o700)
    variables = variables_of(objects, pod) | {"PATH": f"{tmp_path}:{os.defpath}", "IS_FORCED": flag}
    command = container["command"]
    assert subprocess.check_output(command, env=variables, text=True).splitlines()[-1] == output


def test_second_pod_cannot_be_forced_until_the_claim_of_the_first_is_gone(tmp_path: Path) -> None:
    metadata = {"name": "data-etcd-0", "uid": "original"}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata}
    first, second = (f"--set=forceNewCluster=etcd-{number}" for number in range(2))
    with existing(tmp_path, claim) as flags:
        record = render(first, *flags)["ConfigMap/etcd-scaling"]
    with existing(tmp_path, claim, record) as flags:
        assert "data-etcd-0 has already been forced" in template(second, *flags).stderr
        assert template(first, *flags).returncode == 0
        metadata["uid"] = "recreated"
        assert template(second, *flags).returncode == 0


@pytest.mark.parametrize(("replicas", "text"), [(3, "true"), (5, ""), (5, "False")])
def test_values_from_the_recovery_procedure_of_1_8_are_accepted(replicas: int, text: str) -> None:
    objects = render(
        f"--set=replicas={replicas}", f"--set-string=env.ETCD_FORCE_NEW_CLUSTER={text}"
    )
    assert config_of(objects).force_new_cluster == (text == "true")


@pytest.mark.parametrize("name", ["StatefulSet/etcd", "Job/etcd-scaling"])
def test_every_pod_gets_the_settings_that_a_namespace_can_require(name: str) -> None:
    workload = render(
        "--set=podLabels.team=a,podAnnotations.owner=b,priorityClassName=c,serviceAccountName=d",
        "--set=resources.limits.cpu=2,resources.limits.ephemeral-storage=1Gi",
        "--set=podSecurityContext.fsGroup=7,securityContext.readOnlyRootFilesystem=true",
        "--set=imagePullPolicy=Always",
    )[name]
    metadata, pod = workload["spec"]["template"]["metadata"], pod_of(workload)
    (container,) = pod["containers"]
    assert (metadata["labels"]["team"], metadata["annotations"]) == ("a", {"owner": "b"})
    assert (pod["priorityClassName"], pod["serviceAccountName"]) == ("c", "d")
    assert pod["securityContext"].items() >= {("fsGroup", 7), ("runAsNonRoot", True)}
    assert container["securityContext"]["readOnlyRootFilesystem"]
    assert container["securityContext"]["allowPrivilegeEscalation"] is False
    assert container["imagePullPolicy"] == "Always"
    memory = "256Mi" if name.startswith("Job") else "2Gi"
    limits = {"cpu": 2, "ephemeral-storage": "1Gi", "memory": memory}
    assert container["resources"]["limits"] == limits


@pytest.mark.parametrize(
    ("limit", "requested"), [("50m", "50m"), ("0.05", "0.05"), ("250m", "100m"), ("2", "100m")]
)
def test_job_requests_no_more_cpu_than_its_limit(limit: str, requested: str) -> None:
    job = render(f"--set=resources.limits.cpu={limit}")["Job/etcd-scaling"]
    assert pod_of(job)["containers"][0]["resources"]["requests"]["cpu"] == requested


def test_exceptions_for_the_job_leave_the_members_alone() -> None:
    common = "--set=podAnnotations.mesh=on"
    objects = render(common, "--set=job.podAnnotations.mesh=off,job.resources.limits.memory=1Gi")
    job = objects["Job/etcd-scaling"]
    assert job["spec"]["template"]["metadata"]["annotations"] == {"mesh": "off"}
    assert pod_of(job)["containers"][0]["resources"] == {"limits": {"memory": "1Gi"}}
    assert objects["StatefulSet/etcd"] == render(common)["StatefulSet/etcd"]


def write_parent_chart(folder: Path, values: dict[str, object]) -> None:
    shutil.copytree(CHART, folder / "charts" / "pyetcd")
    dependency = {"name": "pyetcd", "alias": "etcd", "version": "*", "condition": "etcd.enabled"}
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}
    (folder / "Chart.yaml").write_text(json.dumps(parent))
    (folder / "values.yaml").write_text(json.dumps({"etcd": values | {"image": "pyetcd"}}))


@pytest.mark.parametrize(
    ("values", "name", "label"),
    [
        ({}, "shop", "pyetcd"),
        ({"enabled": True, "fullnameOverride": "shop"}, "shop", "pyetcd"),
        ({"enabled": True}, "shop-etcd", "etcd"),
        ({"nameOverride": "locks"}, "shop-locks", "locks"),
        ({"fullnameOverride": "locks"}, "locks", "etcd"),
    ],
)
def test_subchart_has_the_usual_names_unless_it_may_date_from_1_8(
    tmp_path: Path, values: dict[str, object], name: str, label: str
) -> None:
    write_parent_chart(tmp_path, values)
    objects = render("--set=etcd.prometheus.enabled=true", release="shop", chart=tmp_path)
    assert objects[f"StatefulSet/{name}"]["spec"]["selector"]["matchLabels"] == {
        "app.kubernetes.io/name": label,
        "app.kubernetes.io/instance": "shop",
        "app.kubernetes.io/component": "member",
    }
    for found in objects.values():
        assert found["metadata"]["name"].startswith(name)
        assert found["metadata"]["labels"]["app.kubernetes.io/managed-by"] == "Helm"
    hosts = set(re.findall(r"([-\w]+)\.store\.svc", str(objects)))
    assert hosts == {name, f"{name}-client"}


@pytest.mark.parametrize(
    ("values", "found", "release", "key", "name"),
    [
        ({"enabled": True}, "shop", "shop", "RUNNING_REPLICAS", "shop"),
        ({}, "shop-etcd", "shop", "RUNNING_REPLICAS", "shop-etcd"),
        ({}, "shop-etcd", "shop-etcd", "RUNNING_REPLICAS", "shop"),
        ({"enabled": True}, "shop", "shop", "WORKERS", "shop-etcd"),
    ],
)
def test_subchart_keeps_its_running_name_and_ignores_the_objects_of_others(
    tmp_path: Path, values: dict[str, object], found: str, release: str, key: str, name: str
) -> None:
    write_parent_chart(tmp_path, values)
    metadata = {"name": f"{found}-scaling", "labels": {"app.kubernetes.io/instance": release}}
    record = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {key: "3"}}
    with existing(tmp_path, record) as flags:
        assert f"StatefulSet/{name}" in render(*flags, release="shop", chart=tmp_path)


@pytest.mark.parametrize(("alias", "name"), [("etcd", "shop"), ("locks", "shop-etcd")])
def test_subchart_does_not_adopt_the_cluster_of_another_alias(tmp_path, alias, name) -> None:
    write_parent_chart(tmp_path, {"enabled": True})
    record = deepcopy(render(release="shop")["ConfigMap/shop-scaling"])
    record["data"]["CHART"] = alias
    with existing(tmp_path, record) as flags:
        objects = render(*flags, release="shop", chart=tmp_path)
    assert objects[f"ConfigMap/{name}-scaling"]["data"]["CHART"] == "etcd"


@pytest.mark.parametrize(
    ("value", "owner", "is_refused"),
    [
        ("fullnameOverride=store", "etcd", True),
        ("nameOverride=store", "etcd", True),
        ("fullnameOverride=etcd", "etcd", False),
        ("fullnameOverride=store", "another-release", False),
    ],
)
def test_override_cannot_replace_a_running_cluster_with_an_empty_one(
    tmp_path: Path, value: str, owner: str, is_refused: bool
) -> None:
    metadata = {"name": "etcd-scaling", "labels": {"app.kubernetes.io/instance": owner}}
    record = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}
    with existing(tmp_path, record) as flags:
        done = template(*flags, f"--set={value}")
    assert (done.returncode, "cannot be renamed" in done.stderr) == (is_refused, is_refused)


def test_network_policy_opens_the_peer_port_only_to_the_release() -> None:
    objects = render("--set=prometheus.enabled=true")
    policy = objects["NetworkPolicy/etcd"]["spec"]
    assert policy["podSelector"] == objects["StatefulSet/etcd"]["spec"]["selector"]
    assert policy["policyTypes"] == ["Ingress"]
    rules = policy["ingress"]
    assert rules[1]["from"] == [{"podSelector": {}}]
    ports = [[entry["port"] for entry in rule["ports"]] for rule in rules]
    assert ports == [[2379, 2380], [2379], [2381]]
    (source,) = rules[0]["from"]
    assert source.keys() == {"podSelector"}
    assert source["podSelector"]["matchLabels"]["app.kubernetes.io/instance"] == "etcd"


def test_network_policy_without_clients_admits_only_the_release() -> None:
    policy = render("--set-json=networkPolicy.clients=[]")["NetworkPolicy/etcd"]
    ((source,),) = (rule["from"] for rule in policy["spec"]["ingress"])
    assert source["podSelector"]["matchLabels"]["app.kubernetes.io/instance"] == "etcd"


@pytest.mark.parametrize(
    "host", ["etcd-6.etcd.store.svc", "etcd-client", "etcd-client.store.svc.cluster.local"]
)
def test_generated_certificate_passes_strict_verification(host: str, tmp_path: Path) -> None:
    for name, content in render()["Secret/etcd-tls"]["data"].items():
        (tmp_path / name).write_bytes(base64.b64decode(content))
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()

    def context(purpose: ssl.Purpose) -> ssl.SSLContext:
        tls = ssl.create_default_context(purpose, cafile=tmp_path / "ca.crt")
        tls.load_cert_chain(tmp_path / "tls.crt", tmp_path / "tls.key")
        tls.verify_mode = ssl.CERT_REQUIRED
        tls.verify_flags |= ssl.VERIFY_X509_STRICT  # the default since Python 3.13
        return tls

    client = context(ssl.Purpose.SERVER_AUTH).wrap_bio(to_client, to_server, server_hostname=host)
    server = context(ssl.Purpose.CLIENT_AUTH).wrap_bio(to_server, to_client, server_side=True)
    for side in (client, server) * 2:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    assert client.getpeercert()
    assert server.getpeercert()


@pytest.mark.parametrize(
    ("setting", "secret"), [("tls.secret=own", "own"), ("tls.issuerRef.name=ca", "etcd-tls")]
)
def test_nothing_is_generated_if_secrets_come_from_elsewhere(setting: str, secret: str) -> None:
    objects = render(f"--set={setting},rootPasswordSecret=login")
    assert not [name for name in objects if name.startswith("Secret/")]
    volumes = pod_of(objects["StatefulSet/etcd"])["volumes"]
    assert [volume["secret"]["secretName"] for volume in volumes] == [secret, "login"]


def test_cert_manager_certificate_lists_the_member_names() -> None:
    objects = render("--set=tls.issuerRef.name=ca,rootPasswordSecret=login")
    request = objects["Certificate/etcd-tls"]["spec"]
    assert request["secretName"] == "etcd-tls"
    assert {"*.etcd.store.svc", "etcd-client.store.svc"} <= set(request["dnsNames"])
    assert {"server auth", "client auth"} <= set(request["usages"])


def test_prometheus_gets_the_alerts_and_a_job_name_that_they_match() -> None:
    flags = ("--set=prometheus.enabled=true", f"--set-file=prometheus.alerts={ALERTS}")
    objects = render(*flags, release="other")
    assert objects["PrometheusRule/other"]["spec"] == yaml.safe_load(ALERTS.read_text())
    (endpoint,) = objects["PodMonitor/other"]["spec"]["podMetricsEndpoints"]
    (job,) = (rule for rule in endpoint["relabelings"] if rule["targetLabel"] == "job")
    assert "etcd" in job["replacement"]
    assert {"port": 2381} in objects["NetworkPolicy/other"]["spec"]["ingress"][-1]["ports"]


def test_values_with_special_characters_are_passed_verbatim() -> None:
    text = "a'b\"c $(POD) $$ `id` \\ {{ . }} <no value>: #\n---\né"
    values = {"env": {"NOTE": text, "NO": "010"}, "backup": {"url": "s3://bucket/$(POD) #"}}
    objects = render(*(f"--set-json={key}={json.dumps(value)}" for key, value in values.items()))
    variables = variables_of(objects)
    assert (variables["NOTE"], variables["NO"]) == (text, "010")
    assert variables["ETCD_BACKUP_DIR"] == "s3://bucket/$(POD) #"


def test_names_that_look_like_other_types_stay_strings() -> None:
    objects = render("--set-string=tls.secret=123,storage.className=null", release="no")
    stateful_set = objects["StatefulSet/no"]
    assert pod_of(stateful_set)["volumes"][0]["secret"]["secretName"] == "123"
    assert stateful_set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] == "null"
    assert not [name for name in objects if name.endswith("/False")]


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("image=", "image is required"),
        ("replicas=2", "replicas"),
        ("replicaCount=5", "replicaCount"),
        ("forceNewCluster=etcd-3", "one pod from etcd-0 to etcd-2"),
        ("forceNewCluster=true", "forceNewCluster"),
        ("replicas=5,env.ETCD_FORCE_NEW_CLUSTER=Yes", "forceNewCluster=POD"),
        ("fullnameOverride=a.b", "cannot be used in host names"),
        (r"podLabels.app\.kubernetes\.io/component=member", "podLabels cannot contain"),
        ("storage.size=10", "size"),
        ("tls.clients=no", "clients"),
        ("tls.secret=own,tls.issuerRef.name=ca", "set only one"),
        ("tls.clientSecret=users,tls.clients=false", "set tls.clients=true"),
        ("tls.issuerRef.kind=Issuer", "set tls.issuerRef.name"),
        ("topologySpreadConstraints[0].topologyKey=zone", "maxSkew"),
        ("podAnnotations.scrape=true", "scrape"),
        ("openshift=no", "openshift"),
        ("backup.url=/backups", "url"),
        ("backup.secret=s3", "set backup.url"),
        ("env.ETCD_DEBUG=true", "ETCD_DEBUG"),
        ("env.ETCD_DATA_DIR=/data", "env.ETCD_DATA_DIR conflicts"),
        ("env.ETCD_ROOT_PASSWORD=a", "env.ETCD_ROOT_PASSWORD conflicts"),
        ("env.ETCD_CONFIG_FILE=etcd.yaml", "env.ETCD_CONFIG_FILE conflicts"),
        ("prometheus.alerts=alerts.yaml", "set prometheus.enabled=true"),
        ("prometheus.enabled=true,prometheus.alerts=alerts.yaml", "--set-file"),
    ],
)
def test_invalid_value_is_rejected(setting: str, message: str) -> None:
    done = template(f"--set={setting}")
    assert done.returncode != 0
    assert message in done.stderr


def test_release_name_must_be_usable_in_host_names() -> None:
    assert "cannot be used in host names" in template(release="etcd.prod").stderr


@pytest.mark.parametrize(
    ("flag", "size"),
    [
        ("--set=replicas=1", 64 << 20),
        ("--set=env.ETCD_AUTO_COMPACTION_BYTES=1MiB", 1 << 20),
        ("--is-upgrade", 0),
        ("--set=rootPasswordSecret=rendered-again-by-argo", 0),
    ],
)
def test_only_a_new_cluster_bounds_its_old_history(flag: str, size: int) -> None:
    assert config_of(render(flag)).recent_history_bytes == size
    assert ("ConfigMap/etcd-defaults" in render(flag)) == bool(size)
