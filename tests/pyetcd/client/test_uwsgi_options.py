"""The client in real uWSGI."""

import os
import signal
import subprocess
import sys
import sysconfig
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.request import urlopen

import pytest

from scripts.harness.processes import free_port, wait_for

UWSGI = Path(sysconfig.get_path("scripts"), "pyuwsgi")
SECONDS = 60
APP = """
import os
from pyetcd.client import Client

def parse(keys):
    open(f"parsed-{keys['greeting']}-{os.getpid()}", "w").close()
    return keys["greeting"]

client, other = Client.from_environment(), Client.from_environment()
config = client.settings("app/", parse)
print("loaded", flush=True)

def application(environ, start):
    start("200 OK", [])
    return [f"{config.value} {os.getpid()}".encode()]
"""

pytestmark = pytest.mark.slow


@pytest.fixture
def uwsgi(etcd, tmp_path):
    @contextmanager
    def run(options):
        """Yield the URL and the log of a server that has loaded the application."""
        etcd.client.put("app/greeting", "Hello")
        (tmp_path / "app.py").write_text(APP)
        log, address = tmp_path / "log", f"127.0.0.1:{free_port()}"
        command = [UWSGI, f"--http-socket={address}", "--wsgi-file=app.py", "--need-app"]
        command += options.split()
        variables = os.environ | {"ETCDCTL_ENDPOINTS": etcd.url}
        with (
            log.open("w") as output,
            subprocess.Popen(
                command,
                cwd=tmp_path,
                env=variables,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            ) as server,
        ):
            try:
                wait_for(lambda: "loaded\n" in log.read_text(), SECONDS, "the application")
                yield f"http://{address}/", log
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(server.pid, signal.SIGKILL)
                sys.stderr.write(log.read_text())

    return run


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ("--master --enable-threads", "forks its workers"),
        ("--processes=2 --enable-threads", "forks its workers"),
        ("--master --lazy-apps", ""),
        ("--enable-threads", ""),
        ("--master --enable-threads --py-call-uwsgi-fork-hooks", ""),
    ],
)
def test_unsuitable_options_cause_one_warning(uwsgi, options, problem):
    with uwsgi(options) as (_, log):
        lines = log.read_text().splitlines()
    warnings = [line for line in lines if "set the options enable-threads and lazy-apps" in line]
    assert [problem in warning for warning in warnings] == ([True] if problem else [])


def test_with_the_recommended_options_idle_and_replaced_workers_get_changes(uwsgi, etcd, tmp_path):
    recycling = "--max-requests=1 --min-worker-lifetime=0 --forkbomb-delay=0"
    with uwsgi(f"--master --processes=2 --enable-threads --lazy-apps {recycling}") as (url, log):
        wait_for(lambda: log.read_text().count("loaded") == 2, SECONDS, "both workers")
        etcd.client.put("app/greeting", "Hola")
        wait_for(lambda: len([*tmp_path.glob("parsed-Hola-*")]) == 2, SECONDS, "the change")
        responses = set()
        for _ in range(4):
            with urlopen(url, timeout=SECONDS) as response:
                responses.add(response.read().decode())
        assert [response.split()[0] for response in responses] == ["Hola"] * 4
        assert "set the options" not in log.read_text()
