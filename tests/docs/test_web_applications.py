"""The recipes for FastAPI and Django, on real uvicorn and gunicorn with three workers."""

import json
import os
import shutil
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from urllib.request import urlopen

import pytest

from pyetcd.client import Client, Unavailable
from scripts.harness.page import blocks, manual_page
from scripts.harness.processes import Cluster, free_port, wait_for
from tests.docs.manual import ROOT

RECIPES = ROOT / "examples" / "web"
SECONDS = 120
# The long timeouts keep the servers from killing workers that start slowly on a busy machine.
# uvicorn sometimes waits out its timeout for a worker that has just exited, so it is below SECONDS.
SERVERS = {
    "uvicorn": "--port={} --timeout-worker-healthcheck=30 --factory job_probe:fastapi",
    "gunicorn": "--bind=127.0.0.1:{} --timeout=120 --no-control-socket job_probe:django()",
}

pytestmark = pytest.mark.timeout(400)


def test_page_quotes_the_recipes() -> None:
    files = [path.read_text() for path in RECIPES.glob("*.*")]
    quotes = [block.text for block in blocks(manual_page("web-applications.md"))]
    assert [any(quote in file for file in files) for quote in quotes] == [True] * 4


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        "pytest -p pyetcd.pytest_plugin",
        pytest.param("mypy --strict --follow-imports=silent .", marks=pytest.mark.extended),
    ],
)
def test_recipes_pass_their_tests_and_the_type_checker(command: str, tmp_path: Path) -> None:
    shutil.copytree(RECIPES, tmp_path, dirs_exist_ok=True)
    variables = os.environ | {"MYPYPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    variables["ADDRESS"] = f"127.0.0.1:{free_port()}"
    subprocess.run(
        [sys.executable, "-m", *command.split()], cwd=tmp_path, env=variables, check=True
    )


@pytest.mark.slow
@pytest.mark.parametrize("command", ["collectstatic --noinput", "check"])
def test_management_commands_need_no_cluster(command: str, tmp_path: Path) -> None:
    shutil.copytree(RECIPES, tmp_path, dirs_exist_ok=True)
    with (tmp_path / "settings.py").open("a") as settings:
        settings.write('INSTALLED_APPS = ["django.contrib.staticfiles"]\n')
        settings.write('STATIC_URL, STATIC_ROOT = "/static/", "static"\n')
    variables = {"ETCDCTL_ENDPOINTS": f"127.0.0.1:{free_port()}", "HOME": str(tmp_path)}
    subprocess.run(
        [sys.executable, "manage.py", *command.split()],
        cwd=tmp_path,
        env=os.environ | variables,
        check=True,
    )


class Application:
    """A running web server, as its users and its cluster see it."""

    def __init__(self, server: str, folder: Path, endpoints: list[str]) -> None:
        shutil.copytree(RECIPES, folder)
        shutil.copy(Path(__file__).with_name("job_probe.py"), folder)
        self.log, self._turns, self._port = folder / "log", folder / "turns", free_port()
        self._turns.touch()
        self.began_at = time.monotonic()
        self.client = Client(endpoints, timeout_seconds=30)
        self.client.put("app/config/greeting", "Hello")
        flags = SERVERS[server].format(self._port).split()
        variables = {"ETCDCTL_ENDPOINTS": ",".join(endpoints), "HOME": str(folder)}
        variables["ADDRESS"] = f"127.0.0.1:{self._port}"
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-m", server, "--workers=3", *flags],
                cwd=folder,
                env=os.environ | variables,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def turns(self, kind: str) -> list[int]:
        rows = map(str.split, self._turns.read_text().split("\n")[:-1])
        return [int(pid) for name, pid in rows if name == kind]

    def settle(self, *gone: int) -> list[int]:
        """Wait until three workers campaign and the first runs the job, and return their PIDs."""
        workers: list[int] = []

        def is_settled() -> bool:
            with suppress(Unavailable):
                kvs = self.client.get_prefix("app/jobs/report/", sort_by="create_revision").kvs
                workers[:] = [int(kv.value.rpartition(b":")[2]) for kv in kvs]
                hosts = self.client.get_prefix("app/hosts/").kvs
                return (
                    len(set(workers) - set(gone)) == len(workers) == 3
                    and {int(kv.key.rpartition("/")[2]) for kv in hosts} == set(workers)
                    and self.turns("start")[-1:] == workers[:1]
                    and self.client.get("app/jobs/report.last-run") is not None
                )
            return False

        wait_for(is_settled, SECONDS, f"three workers; see {self.log}")
        return workers

    def check_greeting(self, greeting: str) -> None:
        def is_served() -> bool:
            with urlopen(f"http://127.0.0.1:{self._port}/", timeout=SECONDS) as response:
                return json.load(response) == {"greeting": greeting}

        self.client.put("app/config/greeting", greeting)
        wait_for(lambda: all(is_served() for _ in range(6)), SECONDS, f"the greeting {greeting}")


def expired_leases(members: Cluster) -> str:
    with urlopen(f"{members.leader().client_url}/metrics", timeout=SECONDS) as response:
        metrics = response.read().decode()
    return metrics.split("\netcd_debugging_server_lease_expired_total")[1].split()[0]


@pytest.fixture
def members(tmp_path: Path):
    with Cluster(tmp_path, size=3) as cluster:
        yield cluster


@pytest.fixture(params=SERVERS)
def app(request: pytest.FixtureRequest, members: Cluster, tmp_path: Path):
    endpoints = [member.client_url for member in members.members]
    app = Application(request.param, tmp_path / "app", endpoints)
    with app.process, app.client:
        yield app
        with suppress(ProcessLookupError):
            os.killpg(app.process.pid, signal.SIGKILL)
    sys.stderr.write(app.log.read_text())


@pytest.mark.slow
def test_job_runs_on_one_worker_through_exits_a_reload_and_crashes(
    app: Application, members: Cluster
) -> None:
    leader, *_ = app.settle()
    expired = expired_leases(members)
    os.kill(leader, signal.SIGTERM)
    app.settle(leader)
    assert expired_leases(members) == expired, "the worker has exited without resigning"
    app.check_greeting("after an exit")

    old = app.settle()
    app.process.send_signal(signal.SIGHUP)
    killed, *_ = app.settle(*old)
    app.check_greeting("after a reload")
    assert 1 <= app.log.read_text().count("reporting") <= 1 + (time.monotonic() - app.began_at) / 60

    os.kill(killed, signal.SIGKILL)
    app.settle(killed)
    assert expired_leases(members) != expired
    app.check_greeting("after a worker's crash")

    members.members[0].kill()  # All workers use this one.
    members.leader()
    app.settle()
    app.check_greeting("after a member's crash")

    app.process.terminate()
    assert app.process.wait(SECONDS) == 0
    keys = [kv.key for kv in app.client.get_prefix("").kvs]
    assert [key for key in keys if not key.startswith("app/config.workers/")] == [
        "app/config/greeting",
        "app/jobs/report.last-run",
    ]
    assert not app.turns("overlap")
    assert len(app.turns("stop")) == len(app.turns("start")) - 1
    log = app.log.read_text()
    assert not [text for text in ("Traceback", "Fatal", "has not stopped") if text in log]
