"""The recipes under real servers, whose workers are replaced while the settings are unavailable."""

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from urllib.request import urlopen

import pytest

from pyetcd.client import Client, Put, client_folder
from pyetcd.testing import Server
from scripts.harness.page import Reader, blocks, manual_page
from scripts.harness.processes import free_port, wait_for
from tests.docs.manual import ROOT, SERVER
from tests.support.other_servers import NGINX, NGINX_CONFIG, needs_nginx

SECONDS = 120
GUNICORN = "-m gunicorn --bind=127.0.0.1:{} --timeout=120 --no-control-socket"
NGINX_EXAMPLE = ROOT / "examples" / "nginx_backends.py"

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]


@contextmanager
def running(command, folder, variables):
    with (folder / "log").open("a") as log:
        process = subprocess.Popen(
            command, cwd=folder, env=variables, stdout=log, stderr=log, start_new_session=True
        )
    try:
        yield process
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        sys.stderr.write((folder / "log").read_text())


def fetch(port):
    with urlopen(f"http://127.0.0.1:{port}/", timeout=SECONDS) as response:
        return response.read().decode()


def wait_listening(port):
    def is_open():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    wait_for(is_open, SECONDS, "the port")


class Program:
    """One way to run the recipes. `greet` raises an exception if a request or task fails."""

    arguments = ""

    def __init__(self, folder: Path, variables: dict[str, str], stack: ExitStack) -> None:
        shutil.copytree(ROOT / "examples" / "web", folder)
        self.folder, self.port, self.stack = folder, free_port(), stack
        self.variables = os.environ | variables | {"HOME": str(folder), "PYTHONUNBUFFERED": "1"}
        self.variables["ADDRESS"] = f"127.0.0.1:{self.port}"

    def start(self) -> None:
        command = [sys.executable, *self.arguments.format(self.port).split()]
        self.process = self.stack.enter_context(running(command, self.folder, self.variables))

    def count(self, text: str) -> int:
        return (self.folder / "log").read_text().count(text)

    def replace_workers(self) -> None:
        """Make sure that the next greeting comes from a process that starts now."""

    def greet(self) -> str:
        wait_listening(self.port)
        return json.loads(fetch(self.port))["greeting"]


class Gunicorn(Program):
    arguments = f"{GUNICORN} --max-requests=1 django_app"

    def replace_workers(self) -> None:
        self.greet()  # Each worker serves only one request.


class Preloaded(Gunicorn):
    """Loads the settings before the fork, as the projects that follow earlier manuals do."""

    arguments = f"{Gunicorn.arguments} --preload"

    def start(self) -> None:
        with (self.folder / "settings.py").open("a") as settings:
            settings.write("import cluster\nCONFIG = cluster.config\n")
        super().start()


class Uvicorn(Program):
    arguments = "-m uvicorn --port={} --timeout-worker-healthcheck=120 --workers=2 fastapi_app:app"
    starts = 2

    def replace_workers(self) -> None:
        self._wait_for_workers()
        self.process.send_signal(signal.SIGHUP)
        self.starts += 2
        self._wait_for_workers()
        wait_for(lambda: self.count("Finished server") >= self.starts - 2, SECONDS, "the exits")

    def _wait_for_workers(self) -> None:
        wait_for(lambda: self.count("startup complete") >= self.starts, SECONDS, "the workers")


class Runserver(Program):
    arguments = "manage.py runserver 127.0.0.1:{}"

    def start(self) -> None:
        with (self.folder / "settings.py").open("a") as settings:
            settings.write("DEBUG = True\n")  # Otherwise, Django does not log its reloads.
        super().start()

    def replace_workers(self) -> None:
        reloads = self.count("reloading")

        def edit() -> bool:
            if self.count("reloading") > reloads:
                return True
            (self.folder / "settings.py").touch()
            return False

        wait_for(edit, SECONDS, "the reload")
        wait_for(lambda: self.count("development server at") > reloads + 1, SECONDS, "the start")


class Command(Program):
    def start(self) -> None:
        (self.folder / "log").touch()

    def greet(self) -> str:
        code = "import cluster; print(cluster.config.value.greeting)"
        return self.output("manage.py", "shell", "--verbosity=0", "-c", code)

    def output(self, *arguments: str) -> str:
        command = [sys.executable, *arguments]
        return subprocess.check_output(
            command, cwd=self.folder, env=self.variables, text=True, timeout=SECONDS
        ).strip()


class Celery(Command):
    arguments = "-m celery -A tasks worker --concurrency=1 --max-tasks-per-child=1 --without-mingle"

    def start(self) -> None:
        for name in "queue", "outbox", "results":
            (self.folder / name).mkdir()
        options = {"data_folder_in": "queue", "data_folder_out": "outbox", "polling_interval": 0.05}
        (self.folder / "celeryconfig.py").write_text(
            f"broker_transport_options = {options}\n"
            f"result_backend = 'file://{self.folder}/results'\n"
        )
        self.variables["CELERY_BROKER_URL"] = "filesystem://"
        self.variables["CELERY_CONFIG_MODULE"] = "celeryconfig"
        Program.start(self)

    def replace_workers(self) -> None:
        self.greet()  # Each child runs only one task.

    def greet(self) -> str:
        # This broker does not write atomically, and a worker crashes on a half-written message.
        code = (
            "import celery, glob, shutil\n"
            "result = celery.Celery().send_task('tasks.greet')\n"
            "for path in glob.glob('outbox/*'): shutil.move(path, 'queue')\n"
            "print(result.get(interval=0.05))"
        )
        return self.output("-c", code)


@pytest.fixture
def store(request):
    """A cluster's client and members, its `start`, and the variables that lead to it."""
    if request.param != "init":
        # The etcd 3.5.1 of other tests panics if a worker exits during a read-only transaction.
        command = "" if request.param == "pyetcd" else shutil.which("etcd")
        if command is None:
            pytest.skip("etcd 3.4 is not installed")
        with Server(command=command) as server:
            yield server.client, [server], server.start, {"ETCDCTL_ENDPOINTS": server.url}
        return
    cluster = request.getfixturevalue("init_cluster")
    with Client(cluster.endpoints, tls=cluster.admin.tls, timeout_seconds=30) as root:
        folder = cluster.deployment.add_client("app").folder
        root.user_add("app", "unused")
        root.role_add("app")
        root.role_grant_permission("app", "readwrite", "app/", prefix=True)
        root.user_grant_role("app", "app")
        variables = {
            "ETCDCTL_ENDPOINTS": ",".join(cluster.endpoints),
            "ETCDCTL_CACERT": str(folder / client_folder.CA),
            "ETCDCTL_CERT": str(folder / client_folder.CERTIFICATE),
            "ETCDCTL_KEY": str(folder / client_folder.KEY),
        }
        yield root, cluster.members, cluster.start, variables


@pytest.mark.parametrize(
    ("kind", "store"),
    [
        (Uvicorn, "pyetcd"),
        (Gunicorn, "etcd"),
        (Preloaded, "init"),
        (Runserver, "pyetcd"),
        (Command, "pyetcd"),
        (Celery, "pyetcd"),
    ],
    indirect=["store"],
)
def test_nothing_fails_when_workers_are_replaced_on_a_bad_day(kind, store, tmp_path):
    client, members, restart, variables = store

    def publish(greeting, discount="0.5"):
        client.txn([], [Put("app/config/greeting", greeting), Put("app/config/discount", discount)])

    def check_new_workers(greeting):
        program.replace_workers()
        assert program.greet() == greeting

    with ExitStack() as stack:
        program = kind(tmp_path / "web", variables, stack)
        cache = program.folder / ".cache" / "app.json"
        publish("first")
        program.start()
        assert program.greet() == "first"

        for member in members:
            member.kill()
        check_new_workers("first")
        restart()
        publish("second")
        wait_for(
            lambda: program.greet() == "second" and "second" in cache.read_text(),
            SECONDS,
            "the change",
        )

        publish("invalid", discount="two,five")
        check_new_workers("second")
        client.delete_prefix("app/config/")
        check_new_workers("second")

        publish("third")
        wait_for(lambda: program.greet() == "third", SECONDS, "the correction")
        assert program.count("Traceback") == program.count("two,five") == 0


def test_examples_of_the_page_print_the_documented_output(reader: Reader) -> None:
    page = manual_page("settings.md")
    (quote,) = [block.text for block in blocks(page) if "nginx" in block.text]
    assert quote in NGINX_EXAMPLE.read_text()
    reader.read(SERVER + page.replace(f"```python\n{quote}```", ""), alone=True)


@needs_nginx
def test_nginx_follows_the_keys_and_never_gets_a_file_that_it_rejects(etcd, tmp_path):
    front, first, second = free_port(), free_port(), free_port()
    servers = f"""
        upstream app {{ include backends.conf; }}
        server {{ listen 127.0.0.1:{front}; location / {{ proxy_pass http://app; }} }}
        server {{ listen 127.0.0.1:{first}; listen 127.0.0.1:{second}; return 200 $server_port; }}
    """
    config = NGINX_CONFIG.format(server=servers).replace("master_process off", "error_log stderr")
    config = config.replace("nginx.pid", f"{tmp_path}/pid").replace(" .;", f" {tmp_path}/temp;")
    (tmp_path / "nginx.conf").write_text(config)
    variables = os.environ | {"ETCDCTL_ENDPOINTS": etcd.url}
    log, backends = tmp_path / "log", tmp_path / "backends.conf"

    def serves_second():
        with suppress(OSError):  # A reload closes connections that have not sent a request yet.
            return fetch(front) == str(second)

    etcd.client.put("nginx/backends/1", f"127.0.0.1:{first}")
    with ExitStack() as stack:
        with running([sys.executable, NGINX_EXAMPLE], tmp_path, variables):
            wait_for((tmp_path / "backends.json").exists, SECONDS, "the first file")
            stack.enter_context(
                running([NGINX, "-c", tmp_path / "nginx.conf"], tmp_path, variables)
            )
            wait_listening(front)
            etcd.client.put("nginx/backends/1", f"127.0.0.1:{second} wieght=2")
            wait_for(lambda: "keeping the last" in log.read_text(), SECONDS, "the rejection")
        assert (fetch(front), backends.read_text()) == (str(first), f"server 127.0.0.1:{first};\n")
        with running([sys.executable, NGINX_EXAMPLE], tmp_path, variables):
            wait_for(lambda: "starting from" in log.read_text(), SECONDS, "the restart")
            etcd.client.put("nginx/backends/1", f"127.0.0.1:{second} weight=2")
            wait_for(serves_second, SECONDS, "the correction")
