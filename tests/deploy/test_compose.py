"""deploy/compose.yaml starts the members of one cluster."""

import re
import shlex
from pathlib import Path

import yaml

from pyetcd.config import Config, parse

TEXT = (Path(__file__).parents[2] / "deploy" / "compose.yaml").read_text()
SERVICES = yaml.safe_load(re.sub(r"\$\{ETCD_ROOT_PASSWORD.*?\}", "secret", TEXT))["services"]


def configs() -> dict[str, Config]:
    commands = {name: shlex.split(service["command"]) for name, service in SERVICES.items()}
    assert {command[0] for command in commands.values()} == {"etcd"}
    return {name: parse(commands[name][1:], SERVICES[name]["environment"]) for name in SERVICES}


def test_members_find_each_other_by_their_service_names() -> None:
    cluster = {name: (f"http://{name}:2380",) for name in SERVICES}
    assert len(cluster) == 3
    for name, config in configs().items():
        assert config.name == name
        assert config.initial_cluster == cluster
        assert config.advertise_client_urls == (f"http://{name}:2379",)
    assert len({config.initial_cluster_token for config in configs().values()}) == 1


def test_members_require_the_password_that_etcdctl_uses() -> None:
    assert "${ETCD_ROOT_PASSWORD:?" in TEXT, "an empty password would leave the cluster open"
    for name, config in configs().items():
        assert config.root_password is not None
        assert not config.enable_v2
        login = f"root:{config.root_password.read().decode()}"
        assert SERVICES[name]["environment"]["ETCDCTL_USER"] == login


def test_no_port_is_open_to_other_machines() -> None:
    ports = [port for service in SERVICES.values() for port in service.get("ports", [])]
    assert ports == ["127.0.0.1:2379:2379"]


def test_members_restart_with_their_own_volumes() -> None:
    assert {service["restart"] for service in SERVICES.values()} == {"always"}
    assert len({service["volumes"][0] for service in SERVICES.values()}) == 3


def test_member_that_has_lost_its_volume_does_not_bootstrap_again() -> None:
    for service in SERVICES.values():
        assert service["volumes"][0].endswith(":/var/lib/pyetcd")
        assert service["environment"]["ETCD_INITIAL_CLUSTER_STATE"] == "auto"


def test_members_bound_their_old_history() -> None:
    assert {config.recent_history_bytes for config in configs().values()} == {64 << 20}
