"""The option `etcd_settings`, in the test suite of an application that loads its settings early."""

import json

import pytest

from pyetcd.client import Client
from pyetcd.testing import Server
from pyetcd.testing.application import Application, read_files
from tests.pyetcd.client.v3.servers import command_of

APP = """
from pyetcd.client import Client

client = Client.from_environment()
parse = lambda keys: keys["db/port"] and keys
config = client.settings("app/config/", parse, cache_file=CACHE, report=True)
FILE = {"greeting": "Hello", "db/port": "5432"}
"""
ISOLATED = """
import pytest
from app import FILE, config

@pytest.mark.parametrize("end", ENDS)
class TestIsolation:
    def test_with_fixture(self, etcd, end, caplog):
        assert (config.value, config.error) == (FILE, None)
        assert not [record for record in caplog.get_records("setup") if "last valid" in record.msg]
        config.wait_for(etcd.client.put("app/config/discount", "0.5"))
        for number in range(20):
            etcd.client.put("app/config/greeting", str(number) * 50_000)
        eval(end)

    def test_without_fixture(self, end):
        assert config.value == FILE
        config.value["greeting"] = "changed in place"
"""


@pytest.fixture
def project(pytester, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makeini("[pytest]\npythonpath = .\netcd_settings = conf/my app.toml app/config")
    (pytester.mkdir("conf") / "my app.toml").write_text('greeting = "Hello"\n[db]\nport = 5432')
    pytester.makepyfile(app=APP.replace("CACHE", repr(str(pytester.path / "cache.json"))))
    return pytester


def run(project, tests, *options):
    project.makepyfile(test_it=tests)
    arguments = ["-p", "pyetcd.pytest_plugin", "-W", "error", *options]
    return project.runpytest_subprocess(*arguments, timeout=100)


@pytest.mark.slow
def test_each_test_starts_from_the_file_beside_a_running_job_and_registration(project):
    project.makeconftest("""
        from app import client
        hosts = client.mapping("app/hosts/")
        client.run_every("app/job", 60, lambda _: None)
        registration = client.register("app/hosts/a", "")
        registration.__enter__()
        def pytest_unconfigure():
            registration.__exit__(None, None, None)
    """)
    ends = ["0", "etcd.kill()", "etcd.pause()", "etcd.enable_auth('a')", "etcd.advance(100)"]
    ends += ["etcd.client.delete_prefix('')"]
    run(project, ISOLATED.replace("ENDS", repr(ends))).assert_outcomes(passed=12)


@pytest.mark.slow
def test_cache_of_one_test_does_not_reach_the_next(project):
    tests = """
import pytest
from pyetcd.client import InvalidSettings

def start(etcd):
    return etcd.client.settings("other/", lambda keys: keys["a"], cache_file="other.json")

closed = []

def test_first(etcd):
    etcd.client.put("other/a", "1")
    with start(etcd) as settings:
        closed.append(settings)

def test_second(etcd):
    closed[0]._good.save()  # A background save can outlast `close`.
    with pytest.raises(InvalidSettings):
        start(etcd)
"""
    run(project, tests).assert_outcomes(passed=2)


@pytest.mark.slow
@pytest.mark.parametrize("variant", ["xdist", "etcd", "url"])
def test_option_works_with_xdist_and_other_servers(project, etcd, variant):
    options = {
        "xdist": lambda: ["-p", "xdist", "-n2"],
        "etcd": lambda: [f"--etcd-exec={command_of('etcd')}"],
        "url": lambda: [f"--etcd-url={etcd.url}"],
    }
    project.makeconftest("import app")
    run(project, ISOLATED.replace("ENDS", "['0']"), *options[variant]()).assert_outcomes(passed=2)


@pytest.mark.slow
def test_application_reaches_neither_the_real_cluster_nor_the_real_cache(
    project, etcd, monkeypatch
):
    etcd.client.put("app/config/db/port", "real")
    cache = project.path / "cache.json"
    with etcd.client.settings("app/config/", dict, cache_file=cache):
        real_cache = cache.read_bytes()
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", etcd.url)
    monkeypatch.setenv("ETCDCTL_USERNAME", "user-without-password")
    monkeypatch.setenv("ETCDCTL_CACERT", "missing.pem")
    monkeypatch.setenv("PYETCDCTL_DIR", "missing")
    # As pytest-django does, this plugin imports the application before any conftest.py.
    project.makepyfile(early="def pytest_load_initial_conftests():\n    import app")
    tests = f"""
import os, subprocess, sys
import pytest
from app import FILE, config
from pyetcd.client import Client

def test_here_and_in_other_processes():
    assert (config.value, os.environ["HOME"]) == (FILE, {str(project.path)!r})
    program = "from app import *; assert config.value == FILE"
    subprocess.run([sys.executable, "-c", program], check=True)
    command = [sys.executable, "-m", "pyetcd.ctl", "get", "app/config/greeting"]
    result = subprocess.run(command, capture_output=True, text=True)
    assert (result.stdout.split(), result.stderr) == (["app/config/greeting", "Hello"], "")

def test_overridden_variable(monkeypatch):
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", {etcd.url!r})
    with pytest.warns(RuntimeWarning, match="ignores the ETCDCTL_") as caught:
        with Client.from_environment() as client:
            assert client.get_value("app/config/db/port") == b"5432"
    assert caught[0].filename == __file__

def test_other_test_server(monkeypatch, etcd_factory):
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", etcd_factory().link().url)
    with Client.from_environment() as client:
        assert client.count_prefix("") == 0
"""
    run(project, tests, "-p", "early").assert_outcomes(passed=3)
    assert cache.read_bytes() == real_cache


@pytest.mark.slow
def test_asyncio_settings_and_late_imports_are_reset_and_leaks_still_reported(project):
    tests = """
import asyncio
import pytest
from pyetcd.client import AsyncClient

@pytest.fixture(scope="session")
def live():
    with asyncio.Runner() as runner:
        client = AsyncClient.from_environment()
        yield runner, runner.run(client.settings("app/config/db/", dict))
        runner.run(client.close())

@pytest.mark.parametrize("_", range(2))
def test_it(etcd, live, _):
    from app import FILE, config
    runner, settings = live
    assert (settings.value, config.value) == ({"port": "5432"}, FILE)
    runner.run(settings.wait_for(etcd.client.put("app/config/db/port", "1")))

def test_leak(etcd):
    global leaked
    leaked = etcd.client.mapping("leaked/")
"""
    result = run(project, tests, "-W", "default")
    result.assert_outcomes(passed=3, warnings=1)
    result.stdout.fnmatch_lines(["*test_leak did not end a watch of 'leaked/';*"])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("option", "message"),
    [
        ("bad.toml app/", "cannot read */bad.toml: *invalid TOML*"),
        ("missing.toml app/", "cannot read */missing.toml: No such file*"),
        ("bad.toml", 'expected a file and a prefix, such as *, not "bad.toml"'),
    ],
)
def test_invalid_file_or_option_stops_the_run_with_one_line(project, option, message):
    project.makefile(".toml", bad="greeting = Hello")
    result = project.runpytest_inprocess(
        *("-p", "pyetcd.pytest_plugin", "-o", f"etcd_settings={option}"),
        *("-W", "ignore::pytest.PytestAssertRewriteWarning"),
    )
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    result.stderr.fnmatch_lines([f"ERROR: etcd_settings: {message}"])


@pytest.mark.slow
def test_large_files_are_stored_in_order_and_the_environment_is_restored(tmp_path, monkeypatch):
    large = {"list": [*range(300)], "a": "", "x": "x" * 900_000, "y": "y" * 900_000}
    (tmp_path / "base.json").write_text(json.dumps(large))
    (tmp_path / "test.env").write_text("a=first\nc=0\nc=1")
    warnings = []
    kvs = read_files(["base.json app/", "test.env app/"], tmp_path, warnings.append)
    assert ["test.env: line 3" in warning for warning in warnings] == [True]
    with Server() as real, Server() as server:
        monkeypatch.setenv("ETCDCTL_ENDPOINTS", real.url)
        with Application.connected(server, kvs), Client.from_environment() as client:
            assert (client.count_prefix("app/"), client.get_value("app/a")) == (304, b"first")
        with Client.from_environment() as client:
            assert client.count_prefix("") == 0


@pytest.mark.slow
def test_cluster_starts_from_the_file_too(project):
    tests = """
from pyetcd.client import Client

def test_cluster(etcd_cluster):
    with Client.from_environment() as client:
        assert len(client.member_list()) == 3
        assert client.get("app/config/greeting").value == b"Hello"
"""
    run(project, tests).assert_outcomes(passed=1)
