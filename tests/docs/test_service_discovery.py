"""The page's service and caller, on real web servers, through deployments and crashes."""

import os
import re
import shutil
import signal
import socket
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import pairwise, product
from pathlib import Path
from urllib.request import urlopen

import pytest

from pyetcd.client import Client, Unavailable
from pyetcd.deployment.clients import permission_of
from pyetcd.deployment.folders import ClusterFolder
from scripts.harness import hosts
from scripts.harness.init_cluster import EtcdInitCluster
from scripts.harness.page import blocks, manual_page
from scripts.harness.processes import free_port, wait_for
from scripts.harness.real_etcd import ETCD
from tests.docs.manual import ROOT, replace_once

RECIPES = ROOT / "examples" / "web"
PAGE = manual_page("service-discovery.md")
SECONDS = 120
INTERVAL_SECONDS = 2
# The long timeouts keep the servers from killing workers that start slowly on a busy machine.
SERVERS = {
    "uvicorn": "--port={} --timeout-worker-healthcheck=60 --factory discovery_probe:fastapi",
    "gunicorn": "--bind=127.0.0.1:{} --timeout=120 --graceful-timeout=120 --no-control-socket"
    " discovery_probe:django()",
}
IN_CI = (("pyetcd", "uvicorn", 1), ("etcd", "gunicorn", 2))

pytestmark = pytest.mark.timeout(600)


def test_page_quotes_the_recipes():
    start, caller, serve = (block.text for block in blocks(PAGE))
    assert (RECIPES / "cluster.py").read_text().endswith(start)
    assert (RECIPES / "caller.py").read_text() == caller
    assert serve in (RECIPES / "aiohttp_app.py").read_text()


@pytest.mark.slow
@pytest.mark.parametrize("server", ["aiohttp_app", "uvicorn --port={} asgi:application"])
def test_asyncio_server_leaves_the_list_while_it_still_serves(etcd, server, tmp_path):
    shutil.copytree(RECIPES, tmp_path, dirs_exist_ok=True)
    etcd.client.put("app/config/greeting", "Hello")
    address = f"127.0.0.1:{(port := free_port())}"
    variables = os.environ | {"ADDRESS": address, "HOME": str(tmp_path)}
    command = [sys.executable, "-m", *server.format(port).split()]
    with (
        etcd.client.watch_prefix("app/hosts/", wait_seconds=SECONDS) as events,
        subprocess.Popen(command, cwd=tmp_path, env=variables) as process,
    ):
        try:
            next(events)
            with urlopen(f"http://{address}/", timeout=SECONDS) as response:
                assert b"Hello" in response.read()
            process.terminate()
            assert next(events).is_deletion
            socket.create_connection(("127.0.0.1", port), SECONDS).close()
            assert process.wait(SECONDS) in (0, -signal.SIGTERM)
        finally:
            process.kill()


class System:
    """The instances of a service and their caller, with the users that the manual creates."""

    def __init__(self, cluster, server, workers, folder, stack):
        self._cluster, self._server, self._workers = cluster, server, workers
        self._folder, self._stack = folder, stack
        shutil.copytree(RECIPES, folder)
        shutil.copy(Path(__file__).with_name("discovery_probe.py"), folder)
        recipe = folder / "cluster.py"
        recipe.write_text(replace_once(recipe.read_text(), " 60, ", f" {INTERVAL_SECONDS}, "))
        self.log = stack.enter_context((folder / "log").open("a"))
        stack.callback(lambda: sys.stderr.write(self._without_requests()))
        self._root = Client(cluster.endpoints, tls=cluster.admin.tls, timeout_seconds=30)
        stack.enter_context(self._root).put("app/config/greeting", "Hello")
        self._users = {
            "app": self._add_user("app", manual_page("service-tutorial.md")),
            "caller": self._add_user("caller", PAGE),
        }
        self.instances = {}

    def _add_user(self, name, page):
        deployment, root = self._cluster.deployment, self._root
        flags = re.search(rf"pyetcd init client {name} ([^`\n]*)", page)[1]
        folder = deployment.add_client(name, *flags.split()).folder
        # In place of `pyetcd apply`
        root.user_add(name, None)
        root.role_add(name)
        root.user_grant_role(name, name)
        for grant in ClusterFolder(deployment.folder).client_list.pending_grants[name]:
            root.role_grant_permission(name, *permission_of(grant), prefix=True)
        return str(folder)

    def _without_requests(self):
        return "".join(f"{line}\n" for line in self.lines("log") if "200 OK" not in line)

    def spawn(self, user, *arguments, **variables):
        def kill():
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)

        variables |= {"PYETCDCTL_DIR": self._users[user], "HOME": str(self._folder)}
        process = subprocess.Popen(
            self._cluster.hosts.enter([sys.executable, "-m", *arguments]),
            cwd=self._folder,
            env=os.environ | variables | {"no_proxy": "*"},
            stdin=subprocess.PIPE,
            stdout=self.log,
            stderr=self.log,
            start_new_session=True,
        )
        self._stack.enter_context(process)
        self._stack.callback(kill)
        return process

    def lines(self, name):
        with suppress(FileNotFoundError):
            return (self._folder / name).read_text().split("\n")[:-1]
        return []

    def wait_listed(self, address, count):
        def is_reached():
            with suppress(Unavailable):
                return self._root.count_prefix(f"app/hosts/{address}/") == count
            return False

        wait_for(is_reached, SECONDS, f"{count} keys of {address}")

    def start(self, address):
        port = int(address.partition(":")[2])
        flags = [f"--workers={self._workers}", *SERVERS[self._server].format(port).split()]
        self.instances[address] = self.spawn("app", self._server, *flags, ADDRESS=address)
        self.wait_listed(address, self._workers)
        socket.create_connection(("127.0.0.1", port), SECONDS).close()

    def stop_during_a_request(self, address):
        """Stop an instance, which must leave the registry before that request can finish."""

        def request():
            with urlopen(f"http://{address}/slow/{hold.name}", timeout=SECONDS) as response:
                return response.status

        hold = self._folder / f"hold-{address.partition(':')[2]}"
        hold.touch()
        with ThreadPoolExecutor() as pool:
            try:
                status = pool.submit(request)
                wait_for(lambda: f"{hold.name} {address}" in self.lines("served"), SECONDS)
                self.instances[address].terminate()
                self.wait_listed(address, 0)
            finally:
                hold.unlink()
        assert status.result() == 200
        assert self.instances.pop(address).wait(SECONDS) in (0, -signal.SIGTERM)

    def wait_for_progress(self):
        """Wait for more calls, and for another run of the job."""

        def count():
            return len(self.lines("calls")), "".join(self.lines("log")).count("reporting")

        calls, runs = count()
        wait_for(lambda: count()[0] > calls + 10, SECONDS, "more calls")
        wait_for(lambda: count()[1] > runs, SECONDS, "the job")


@pytest.fixture
def cluster(request, tmp_path):
    if request.param == "pyetcd":
        yield request.getfixturevalue("init_cluster")
        return
    if reason := hosts.why_not():
        pytest.skip(reason)
    with EtcdInitCluster(tmp_path, [str(ETCD)]) as cluster:
        yield cluster


@pytest.mark.slow
@pytest.mark.parametrize(
    ("cluster", "server", "workers"),
    [
        pytest.param(*case, marks=() if case in IN_CI else pytest.mark.extended)
        for case in product(("pyetcd", "etcd"), SERVERS, (1, 2))
    ],
    indirect=["cluster"],
)
def test_no_call_fails_and_the_job_keeps_its_schedule(cluster, server, workers, tmp_path):
    with ExitStack() as stack:
        system = System(cluster, server, workers, tmp_path / "web", stack)
        addresses = [f"127.0.0.1:{free_port()}" for _ in range(2)]
        for address in addresses:
            system.start(address)
        caller = system.spawn("caller", "discovery_probe")
        for address in addresses:
            system.wait_for_progress()
            system.stop_during_a_request(address)
            system.start(address)
        system.wait_for_progress()
        begun = Counter(line.split()[0] for line in system.lines("served"))
        assert max(begun.values()) == 1, "a deployment has cut off a request"

        killed = system.lines("runs")[-1].split()[2]
        os.killpg(system.instances[killed].pid, signal.SIGKILL)
        system.wait_listed(killed, 0)
        system.wait_for_progress()

        cluster.leader().kill()
        cluster.leader()
        system.wait_for_progress()

        caller.stdin.close()
        assert caller.wait(SECONDS) == 0
        # The caller repeats even the calls that the killed instance was serving.
        assert set(system.lines("calls")) == {"Hello"}
        runs = [[*map(float, line.split()[:2])] for line in system.lines("runs")]
        assert min(later[1] - earlier[0] for earlier, later in pairwise(runs)) >= INTERVAL_SECONDS
        assert not re.findall("Traceback|denied", "".join(system.lines("log")))
