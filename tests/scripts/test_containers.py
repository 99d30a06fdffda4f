"""The manifests of docs/containers.md start members of one cluster each."""

import re
import shlex
from pathlib import Path

import pytest
import yaml

from pyetcd.config import parse
from tests.docs.page import blocks

PAGE = (Path(__file__).parents[2] / "docs" / "containers.md").read_text()
COMPOSE, KUBERNETES, _KUBEADM_PATCH = (
    block.text for block in blocks(PAGE) if block.language == "yaml"
)


def members_of_compose():
    services = yaml.safe_load(COMPOSE)["services"]
    return [(shlex.split(it["command"]), it["environment"]) for it in services.values()]


def members_of_kubernetes():
    stateful_set = list(yaml.safe_load_all(KUBERNETES))[-1]
    (container,) = stateful_set["spec"]["template"]["spec"]["containers"]
    command = [*container["command"], *container["args"]]
    numbers = range(stateful_set["spec"]["replicas"])
    return [([it.replace("$(POD)", f"etcd-{n}") for it in command], {}) for n in numbers]


@pytest.mark.parametrize("members", [members_of_compose(), members_of_kubernetes()])
def test_manifest_starts_three_members_that_know_each_other(members):
    configs = [parse(command[1:], environment) for command, environment in members]
    assert {command[0] for command, _ in members} == {"etcd"}
    urls = [config.initial_cluster for config in configs]
    assert urls == [urls[0]] * 3
    assert sorted(urls[0]) == sorted(config.name for config in configs)
    assert len({config.initial_cluster_token for config in configs}) == 1
    assert not any("localhost" in url for config in configs for url in config.advertise_client_urls)


def objects(kind):
    return [it for it in yaml.safe_load_all(KUBERNETES) if it["kind"] == kind]


def test_service_for_clients_has_only_ready_pods():
    services = {it["metadata"]["name"]: it["spec"] for it in objects("Service")}
    (name,) = re.findall(r"reach the cluster at `http://([\w-]+):2379`", PAGE)
    assert "publishNotReadyAddresses" not in services[name]
    assert services[objects("StatefulSet")[0]["spec"]["serviceName"]]["publishNotReadyAddresses"]


def test_pod_meets_the_restricted_level_and_requests_the_memory_of_the_formula():
    pod = objects("StatefulSet")[0]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    assert pod["securityContext"]["runAsNonRoot"]
    assert pod["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
    assert container["securityContext"]["allowPrivilegeEscalation"] is False
    assert container["securityContext"]["capabilities"] == {"drop": ["ALL"]}
    config = parse(members_of_kubernetes()[0][0][1:], {})
    needed = 3 * config.quota_bytes + config.connection_quota_bytes + (256 << 20)
    memory = {it["memory"] for it in container["resources"].values()}
    assert memory == {f"{needed / 2**30:g}Gi"}
