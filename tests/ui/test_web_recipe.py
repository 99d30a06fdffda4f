"""Whoever mistypes a setting of the FastAPI recipe learns its name, and can undo the mistake."""

import json
import os
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack
from urllib.request import urlopen

import pytest

from pyetcd.client import Client
from pyetcd.deployment.clients import permission_of
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.testing import Server
from scripts.harness.page import manual_page
from scripts.harness.processes import free_port, wait_for
from scripts.harness.ui_command import running_ui
from tests.docs.manual import ROOT
from tests.pyetcd.client.v3.servers import command_of

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

SECONDS = 120
IMPORT = "pyetcdctl import settings.toml --prefix app/config/ --prune --wait --wait-timeout=2m"


class Service:
    """The recipe under uvicorn with two workers, and the terminal of its operator."""

    def __init__(self, folder, stack, operator, application, enter=list):
        self._folder, self._enter, self._port = folder, enter, free_port()
        shutil.copytree(ROOT / "examples" / "web", folder)
        path = os.pathsep.join([os.path.dirname(sys.executable), os.environ["PATH"]])
        self._variables = os.environ | operator | {"PATH": path}
        assert "no worker reports" in self.run(IMPORT, status=1)
        flags = f"--port={self._port} --workers=2 --timeout-worker-healthcheck={SECONDS}"
        self._log = folder / "log"
        application = application | {"ADDRESS": f"127.0.0.1:{self._port}"}
        process = subprocess.Popen(
            enter([sys.executable, "-m", "uvicorn", *flags.split(), "fastapi_app:app"]),
            cwd=folder,
            env=os.environ | application | {"HOME": str(folder)},
            stdout=stack.enter_context(self._log.open("w")),
            stderr=subprocess.STDOUT,
        )
        stack.callback(lambda: sys.stderr.write(self._log.read_text()))
        stack.callback(process.wait)
        stack.callback(process.terminate)
        wait_for(lambda: self._log.read_text().count("startup complete") == 2, SECONDS, "workers")
        self.wait_until_accepted()

    def run(self, command, status=0):
        result = subprocess.run(
            self._enter(["sh", "-c", f"exec 2>&1; {command}"]),
            cwd=self._folder,
            env=self._variables,
            stdout=subprocess.PIPE,
            text=True,
        )
        assert status in (None, result.returncode), result.stdout
        return result.stdout

    def wait_until_accepted(self):
        command = "pyetcdctl workers app/config/"
        wait_for(lambda: "2 of 2 workers" in self.run(command, None), SECONDS, "the reports")

    def edit(self, old, new):
        file = self._folder / "settings.toml"
        file.write_text(file.read_text().replace(old, new))

    def greetings(self):
        def fetch():
            with urlopen(f"http://127.0.0.1:{self._port}/", timeout=SECONDS) as response:
                return json.load(response)["greeting"]

        return {fetch() for _ in range(8)}

    def change_and_mistype(self):
        """Return the command that undoes the mistake."""
        self.edit("Hello", "Hola")
        assert re.search(r"\n2 of 2 workers use revision \d+\n$", self.run(IMPORT))
        assert self.greetings() == {"Hola"}
        self.edit("Hola", "Salut")
        self.edit('host = "db1"', 'host = "db1"\npool_size = "twenty"')
        output = self.run(IMPORT, status=1)
        assert "rejected it: database/pool_size (int_parsing)" in output
        assert self.greetings() == {"Hola"}
        assert "twenty" not in output + self._log.read_text()
        return output.partition("to undo it: ")[2]

    def undo(self, command):
        self.run(command)
        self.wait_until_accepted()
        assert self.greetings() == {"Hola"}
        assert self._log.read_text().count("reporting") >= 1
        assert "Traceback" not in self._log.read_text()


def test_on_the_recommended_cluster_with_the_least_permissions(init_cluster, page, tmp_path):
    deployment, enter = init_cluster.deployment, init_cluster.hosts.enter
    flags = re.search(r"pyetcd init client app (.*)", manual_page("service-tutorial.md"))[1]
    application = {"PYETCDCTL_DIR": str(deployment.add_client("app", *flags.split()).folder)}
    operator = {"PYETCDCTL_DIR": str(init_cluster.admin.folder)}
    # In place of `pyetcd apply`
    with Client(init_cluster.endpoints, tls=init_cluster.admin.tls, timeout_seconds=30) as root:
        root.user_add("app", None)
        root.role_add("app")
        root.user_grant_role("app", "app")
        for grant in ClusterFolder(deployment.folder).client_list.pending_grants["app"]:
            root.role_grant_permission("app", *permission_of(grant), prefix=True)
    with ExitStack() as stack:
        service = Service(tmp_path / "web", stack, operator, application, enter)
        forbidden = f"PYETCDCTL_DIR={application['PYETCDCTL_DIR']} pyetcdctl put app/config/a b"
        assert "permission denied" in service.run(forbidden, status=1)
        undo = service.change_and_mistype()
        page.goto(f"{stack.enter_context(running_ui(enter=enter, **operator))}#/keys/app/config/")
        page.get_by_text("database/pool_size (int_parsing)").first.wait_for()
        service.undo(undo)
        page.get_by_text("2 of 2 workers use revision").wait_for()


def test_on_etcd(tmp_path):
    with Server(command=command_of("etcd")) as server, ExitStack() as stack:
        variables = {"ETCDCTL_ENDPOINTS": server.url}
        service = Service(tmp_path / "web", stack, variables, variables)
        service.undo(service.change_and_mistype())
