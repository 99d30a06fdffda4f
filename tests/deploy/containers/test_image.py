"""What users do with the image of the last commit and the Compose file; see tests/faults.md."""

import json
import os
import shlex
import shutil
import subprocess
from contextlib import nullcontext
from pathlib import Path
from typing import Final

import pytest

from scripts.soak.namespaces import private_network
from tests.deploy.containers import confinement, engine, images
from tests.deploy.containers.docker import (
    BITNAMI_IMAGE,
    ETCD_IMAGE,
    IMAGE,
    OLD_IMAGE,
    READY,
    SECONDS,
    Resources,
    docker,
    state_of,
    wait_for_log,
)

pytestmark = [
    pytest.mark.slow,
    pytest.mark.extended,
    pytest.mark.containers,
    pytest.mark.timeout(3600),
]

_TAKE_OVER: Final = "-e ETCD_TAKE_OVER_DATA_DIR=true"
_BITNAMI: Final = f"--user=1001 {_TAKE_OVER} -e ETCD_DATA_DIR=/bitnami/etcd/data {IMAGE}"
_ETCDS_GUIDE: Final = """/usr/local/bin/etcd --data-dir=/etcd-data --name node1
    --initial-advertise-peer-urls http://127.0.0.1:2380 --listen-peer-urls http://0.0.0.0:2380
    --advertise-client-urls http://127.0.0.1:2379 --listen-client-urls http://0.0.0.0:2379
    --initial-cluster node1=http://127.0.0.1:2380"""
_CTL: Final = "etcdctl --command-timeout=60s --dial-timeout=60s"
_GET: Final = f"{_CTL} get --print-value-only key"
# The commands that run until they are stopped, and a text that each prints once it runs
_LONG_COMMANDS: Final = {
    "etcdctl watch key --rev=1": "value",
    "etcdctl watch key --rev=1 -- sh -c 'echo started; sleep 600'": "started",
    "etcdctl lock name": "name/",
    "etcdctl lock --kill-on-loss name -- sh -c 'echo started; sleep 600'": "started",
    "etcdctl elect name proposal": "proposal",
    "sh -c 'exec etcdctl lease keep-alive $(etcdctl lease grant 9 | cut -c7-22)'": "keepalived",
    "etcdctl mirror --prefix=key --dest-prefix=copy/ localhost:2379": "revision",
    "etcdctl --endpoints=localhost:9 health --wait": "waiting",
    "etcdctl ui": "http",
    "env ETCDCTL_API=2 etcdctl watch --forever --after-index=1 /key": "value",
    "env ETCDCTL_API=2 etcdctl exec-watch --after-index=1 /key -- echo started": "started",
    "run -- sh -c 'echo started; exec sleep 600'": "started",
    "gateway start": "ready",
    "grpc-proxy start": "started",
    "discovery": "listening",
}


@pytest.fixture(scope="module")
def engine_is_private():
    """Build the images, on the running engine if there is one. COMPILED=0 saves minutes."""
    is_private = not engine.is_running()
    if is_private and (reason := confinement.why_not()):
        pytest.skip(f"no Docker Engine is running, and a private one {reason}")
    if not (images.ETCD_PROGRAMS / "etcd").exists():
        pytest.skip("needs etcd 3.7: run `make etcd`")
    with images.private_builder() if is_private else nullcontext():
        images.build_images(is_compiled=os.environ.get("COMPILED") != "0")
    return is_private


@pytest.fixture
def resources(engine_is_private):
    with Resources() as stack:
        if engine_is_private:
            stack.enter_context(private_network())
            stack.enter_context(engine.private_engine(engine.OWN_NETWORK))
        yield stack


# Their scope puts these two before `resources`, which cannot download anything.
@pytest.fixture(scope="module")
def go_program():
    return images.build_go_program()


@pytest.fixture(scope="module")
def node_program():
    return images.build_node_program()


def _write(resources: Resources, arguments: str) -> None:
    member = resources.start(arguments)
    docker(f"exec {member} {_CTL} put key value")
    docker(f"stop {member}")


def _read(resources: Resources, arguments: str) -> None:
    member = resources.start(arguments)
    assert docker(f"exec {member} {_GET}") == "value", arguments
    docker(f"exec {member} {_CTL} snapshot save snap.db")
    docker(f"stop {member}")
    assert state_of(member, "ExitCode") == "0"


def test_new_volumes_keep_the_data(resources):
    assert docker(f"run --rm {IMAGE} id -u") == "999"
    paths = "/var/lib/etcd", "/var/etcd", "/etcd", "/data"
    for path, arguments in (
        ("/var/lib/pyetcd", IMAGE),
        ("/var/lib/pyetcd", f"--user=1000660000:0 {IMAGE}"),
        ("/etcd-data", f"{IMAGE} {_ETCDS_GUIDE}"),
        ("/bitnami/etcd", _BITNAMI),
        *((path, f"{IMAGE} etcd --data-dir={path}") for path in paths),
    ):
        volume = f"-v {resources.volume()}:{path}"
        _write(resources, f"{volume} {arguments}")
        _read(resources, f"{volume} {arguments}")


def test_old_volumes_remain_usable(resources):
    for options, flags in ((":/var/lib/pyetcd", ""), (":/data --user=0", "--data-dir=data")):
        volume = f"-v {resources.volume()}{options}"
        _write(resources, f"{volume} {OLD_IMAGE} {flags}")
        _read(resources, f"{volume} {IMAGE} {flags}")


def test_takeovers_convert_only_the_right_directory(resources):
    as_root = f"--user=0 {_TAKE_OVER} {IMAGE}"
    for path, before, after, found in (
        ("/var/lib/etcd", "etcd --data-dir=data.etcd", "", "/var/lib/etcd/data.etcd"),
        ("/etcd-data/member", "etcd --data-dir=/etcd-data", "", "/etcd-data"),
        ("/bitnami/etcd", "", _BITNAMI, "/bitnami/etcd/data"),
    ):
        volume = f"-v {resources.volume()}:{path}"
        _write(resources, f"{volume} {BITNAMI_IMAGE if after else ETCD_IMAGE} {before}")
        for mistaken in (IMAGE, as_root):
            refused = resources.start(f"{volume} {mistaken}", until=f"set ETCD_DATA_DIR={found} ")
            assert docker(f"wait {refused}") == "1"
        for _ in range(2):
            _read(resources, f"{volume} {after or as_root} {before}")


def test_first_process_exits_like_any_other(resources):
    member = resources.start(IMAGE)
    docker(f"exec {member} {_CTL} put key value")
    docker(f"exec -e ETCDCTL_API=2 {member} etcdctl set /key value")
    beside = f"--network=container:{member} {IMAGE}"
    for command in ("run", f"{_CTL} lock name"):
        docker(f"run --rm {beside} {command} -- sh -c 'exit 3'", status=3)
    docker(f"run --rm -e EDITOR=false {beside} etcdctl edit key", status=1)
    for command, text in _LONG_COMMANDS.items():
        statuses = []
        # With --init, the command is not process 1.
        for option in ("--init", ""):
            container = resources.start(f"{option} {beside} {command}", until=text)
            assert state_of(container, "Running") == "true", f"{command} has exited"
            docker(f"stop --time=30 {container}")
            statuses.append(state_of(container, "ExitCode"))
        assert statuses[0] == statuses[1] != "137", f"{command}: {statuses}"


def test_compose_cluster_survives_kills_new_addresses_and_a_lost_volume(resources):
    project, compose = resources.compose()

    def require_everywhere(value: str) -> None:
        compose("up --wait")
        assert [compose(f"exec -T etcd{number} {_GET}") for number in range(3)] == [value] * 3

    compose("up --wait")
    assert compose("ps").count("(healthy)") == compose("logs").count(READY) == 3
    for number in range(3):  # One of them is the leader when it is killed.
        compose(f"kill etcd{number}")
        compose(f"exec -T etcd{(number + 1) % 3} {_CTL} put key {number}")
        require_everywhere(str(number))
    # Another container takes the first address, so that the members get other ones.
    compose("stop")
    resources.start(f"--network={project}_default {IMAGE} sleep 600", until="")
    require_everywhere("2")
    compose("rm --stop --force etcd1")
    docker(f"volume rm {project}_data1")
    require_everywhere("2")


def test_memory_limit_does_not_kill_a_full_member(resources):
    member = resources.start(f"--memory=256m --memory-swap=256m {IMAGE}")
    program = shlex.quote(Path(__file__).with_name("fill.py").read_text())
    output = docker(
        f"run --rm --network=container:{member} {IMAGE} python -c {program}", seconds=900
    )
    assert "database space exceeded" in output
    for _ in range(2):
        [status] = json.loads(docker(f"exec {member} {_CTL} endpoint status -w json"))
        assert status["Status"]["dbSizeInUse"] > 128 << 20, status
        docker(f"exec {member} {_CTL} get --prefix '' --keys-only")
        docker(f"exec {member} {_CTL} snapshot save snap.db")
        assert (state_of(member, "Running"), state_of(member, "OOMKilled")) == ("true", "false")
        docker(f"restart --time=0 {member}")
        wait_for_log(member, READY)
    # A second copy of all data cannot fit, which must cost the command and not the member.
    docker(f"exec {member} {_CTL} get --prefix ''", status=137)
    docker(f"exec {member} {_CTL} get 0/0 --keys-only")


@pytest.mark.skipif(not shutil.which("go"), reason="needs Go")
def test_testcontainers_go_starts_the_image(go_program, resources):
    _testcontainers(go_program)


@pytest.mark.skipif(not shutil.which("npm"), reason="needs Node.js")
def test_testcontainers_node_starts_the_image(node_program, resources):
    _testcontainers("node", node_program)


def _testcontainers(*command: str | Path) -> None:
    # The reaper is an image that would have to be pulled.
    variables = {"TESTCONTAINERS_RYUK_DISABLED": "true"}
    subprocess.run([*command, IMAGE], env=os.environ | variables, timeout=3 * SECONDS, check=True)
