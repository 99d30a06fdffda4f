"""The reader who runs the examples of the manual."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from scripts.harness.init_cluster import InitCluster
from scripts.harness.page import ZSH, Network, Reader
from scripts.harness.processes import OTHER_SERVER
from tests.docs.administrator import HOSTS, Administrator
from tests.docs.aging import deploy_aged
from tests.docs.machines import Machines
from tests.docs.stand_in_machines import StandInMachines
from tests.docs.systemd_machines import SystemdMachines

TOOLS = ("bash", "curl", "ip", "nsenter", "openssl", "unshare")


@pytest.fixture
def reader(tmp_path: Path):
    """A reader with an empty directory and an own network."""
    if OTHER_SERVER or not all(map(shutil.which, TOOLS)):
        pytest.skip(f"needs pyetcd and {', '.join(TOOLS)}")
    try:
        network = Network()
    except PermissionError as error:
        pytest.skip(f"may not make a network: {error}")
    reader = Reader(network, tmp_path)
    yield reader
    reader.close()
    network.close()


@pytest.fixture(params=["zsh", pytest.param("bash", marks=pytest.mark.extended)])
def laptop_reader(reader: Reader, request: pytest.FixtureRequest) -> Reader:
    """A reader whose only loopback address is 127.0.0.1, as on macOS."""
    if request.param == "zsh":
        if not shutil.which("zsh"):
            pytest.skip("needs zsh")
        reader.shell = ZSH
    script = "ip address delete 127.0.0.1/8 dev lo && ip address add 127.0.0.1/32 dev lo"
    subprocess.run(reader.network.enter(["sh", "-c", script]), check=True)
    return reader


@pytest.fixture
def init_reader(init_cluster: InitCluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[Reader]:
    """A reader in the administrator's folder of a running cluster from `pyetcd init`."""
    monkeypatch.setenv("PYETCDCTL_DIR", str(init_cluster.admin.folder))
    with closing(Reader(init_cluster.hosts, init_cluster.admin.folder)) as reader:
        yield reader


@pytest.fixture
def machines(
    request: pytest.FixtureRequest, reader: Reader, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Machines]:
    """The reader's machines, of which only 10.0.0.1 has been started; see `machines.on_both`."""
    if not all(map(shutil.which, ("git", "runuser", "setpriv", "useradd"))):
        pytest.skip("needs git, runuser, setpriv and useradd")
    back_end = SystemdMachines if getattr(request, "param", "") == "systemd" else StandInMachines
    machines = back_end(reader.network, tmp_path / "machines", {"db4.example.com": "10.0.0.4"})
    monkeypatch.setenv("PATH", f"{machines.programs}:{os.environ['PATH']}")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    try:
        machines.boot("10.0.0.1")
        yield machines
    except PermissionError as error:
        pytest.skip(str(error))
    finally:
        machines.close()
        for host, log in machines.logs().items():
            print(f"--- {host}:\n{log[-3000:]}")  # noqa: T201 (shown after a failure)


@pytest.fixture
def admin(machines: Machines, tmp_path: Path) -> Administrator:
    return Administrator(machines, tmp_path)


@pytest.fixture
def deployed(admin: Administrator, machines: Machines) -> Administrator:
    """The administrator of a new cluster, on one of whose machines a login prints a greeting."""
    for name in (".profile", ".bashrc"):
        (machines.home(HOSTS[0]) / name).write_text("printf Welcome\n")
    admin.deploy(machines.program())
    return admin


@pytest.fixture
def aged(admin: Administrator) -> Administrator:
    """The administrator of a cluster with a full history, full retention and small disks."""
    deploy_aged(admin)
    return admin
