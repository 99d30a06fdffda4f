"""The fixtures in a test suite of somebody else."""

import runpy
import subprocess
import sys
import threading
import time

import pytest

import pyetcd.pytest_plugin
from pyetcd.testing import Server, leaks
from tests.pyetcd.client.v3.servers import SERVERS, command_of

SUITE = """
import threading
import urllib.request

import pytest

ended = threading.Event()

def put(etcd):
    etcd.client.put("k", "v")

def is_empty(etcd):
    return not etcd.client.get_prefix("").kvs
"""


@pytest.fixture(autouse=True)
def no_other_plugins(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each run would import them again, which takes more than a second."""
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")


def run(pytester: pytest.Pytester, tests: str, *options: str) -> pytest.RunResult:
    """Run tests that can use the functions above."""
    pytester.makepyfile(SUITE + tests)
    # The pytest that runs this test can have imported the plugin already.
    warnings = ["-W", "default", "-W", "ignore::pytest.PytestAssertRewriteWarning"]
    return pytester.runpytest_inprocess("-p", "pyetcd.pytest_plugin", *warnings, *options)


@pytest.mark.slow
@pytest.mark.every_build
def test_each_test_gets_an_empty_running_server(pytester: pytest.Pytester) -> None:
    result = run(
        pytester,
        """
@pytest.mark.parametrize("end", ["kill", "stop", "pause", "reset"])
def test_server(etcd, end):
    assert is_empty(etcd)
    put(etcd)
    assert not is_empty(etcd)
    getattr(etcd, end)()
""",
    )
    result.assert_outcomes(passed=4)


LEFT_BEHIND = """
def add_voter(etcd):
    etcd.client.member_add("http://127.0.0.1:9")

def add_learner(etcd):
    etcd.client.member_add("http://127.0.0.1:9", is_learner=True)

def remove_learner(etcd):
    learner = etcd.client.member_add("http://127.0.0.1:9", is_learner=True)
    # etcd responds to a membership change before it is ready for the next one, which it then drops.
    put(etcd)
    etcd.client.member_remove(learner.id)

def move_member(etcd):
    etcd.client.member_update(etcd.member_id, "http://127.0.0.1:9")

def inject_faults(etcd):
    etcd.inject_faults(7)

def enable_auth(etcd):
    client = etcd.client
    client.user_add("root", "secret")
    client.role_add("root")
    client.user_grant_role("root", "root")
    client.auth_enable()

def lock(etcd):
    etcd.client.lock("l").__enter__()

def pause(etcd):
    etcd.pause()

def fill(etcd):
    alarm = b'{"action": "ACTIVATE", "memberID": 1, "alarm": "NOSPACE"}'
    urllib.request.urlopen(f"{etcd.url}/v3/maintenance/alarm", alarm).close()

first = []

def is_new(etcd):
    members = [
        (member.id, member.peer_urls, member.is_learner) for member in etcd.client.member_list()
    ]
    state = [etcd.url, members, etcd.client.put("k", "v")]
    first[:] = first or [state]
    return state == first[0]

@pytest.fixture(params=[
    add_voter, add_learner, remove_learner, move_member, inject_faults, enable_auth, lock, pause,
    fill, is_new,
])
def change(request):
    return request.param
"""


@pytest.mark.slow
@pytest.mark.parametrize("server", SERVERS)
def test_each_test_gets_a_clean_server_whatever_the_last_one_did(
    pytester: pytest.Pytester, server: str
) -> None:
    tests = """
def test_server(etcd, change):
    assert is_new(etcd)
    change(etcd)
"""
    result = run(pytester, LEFT_BEHIND + tests, "--etcd-exec", command_of(server))
    result.assert_outcomes(passed=10)


@pytest.mark.slow
@pytest.mark.parametrize("server", SERVERS)
def test_reset_cluster_is_clean_whatever_the_last_test_did(
    pytester: pytest.Pytester, server: str
) -> None:
    tests = """
@pytest.fixture(scope="module")
def cluster(pytestconfig):
    from pyetcd.testing import Cluster

    # Otherwise, etcd refuses new members in the first five seconds.
    flag = "--strict-reconfig-check=false"
    with Cluster(3, flag, command=pytestconfig.getoption("--etcd-exec")) as cluster:
        yield cluster

def test_cluster(cluster, change):
    cluster.end_faults()
    cluster.reset()
    assert is_new(cluster.members[0])
    change(cluster.members[0])
"""
    result = run(pytester, LEFT_BEHIND + tests, "--etcd-exec", command_of(server))
    result.assert_outcomes(passed=10)


@pytest.mark.slow
def test_sleeping_with_a_real_server_is_announced_immediately(pytester: pytest.Pytester) -> None:
    with Server() as etcd:
        result = run(pytester, "def test(etcd): etcd.advance(0.5)", "--etcd-url", etcd.url)
        result.assert_outcomes(passed=1)
        result.stderr.fnmatch_lines(
            f"etcd: advance(0.5) sleeps for 1.5 seconds, because * {etcd.url} is another process"
        )


@pytest.mark.slow
@pytest.mark.every_build
def test_failed_test_shows_the_log_of_its_server(pytester: pytest.Pytester) -> None:
    result = run(
        pytester,
        """
def test_server(etcd):
    etcd.stop()
    etcd.start()
    assert False
""",
    )
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines("INFO * published {Name:default ClientURLs:*")


@pytest.mark.slow
@pytest.mark.every_build
def test_leaks_of_a_test_are_reported_by_name(pytester: pytest.Pytester) -> None:
    result = run(
        pytester,
        """
def test_leaks(etcd):
    global watch
    threading.Thread(target=ended.wait, name="my poller").start()
    watch = urllib.request.urlopen(f"{etcd.url}/v3/watch", b'{"create_request": {"key": "aw=="}}')
    watch.readline()

def test_clean_up_the_leaks():
    watch.close()
    ended.set()
""",
    )
    result.assert_outcomes(passed=2, warnings=1)
    result.stdout.fnmatch_lines(
        "*PytestWarning: *::test_leaks did not end a watch of 'k', the thread 'my poller';"
        " use clients in a with block, or call close()"
    )
    for thread in threading.enumerate():
        if thread.name == "my poller":
            thread.join(20)
            assert not thread.is_alive()


def test_stall_does_not_turn_a_closing_watch_into_a_leak(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leaks, "_GRACE_SECONDS", 0.01)
    closing = ["k"]

    def watched() -> list[str]:
        time.sleep(0.02)
        return [closing.pop()] if closing else []

    with Server() as etcd:
        check = leaks.LeakCheck(etcd)
        check.begin_test()
        monkeypatch.setattr(etcd, "watched", watched)
        assert check.end_test("test", has_program=False) == []


PROGRAM = """
from concurrent.futures import ThreadPoolExecutor

from pyetcd.client import Client

@pytest.fixture(scope="session")
def program(etcd_server):
    with Client(etcd_server.link().url) as client, ThreadPoolExecutor() as pool:
        yield client, client.mapping("config/"), pool

@pytest.mark.parametrize("port", [b"1", b"2"])
def test_reload(program, etcd, port):
    client, config, pool = program
    etcd.client.put("config/port", port)
    while config.get("config/port") != port or "config/" not in etcd.watched():
        ended.wait(0.005)
    # The program also starts a thread and a watch while a test runs.
    pool.submit(client.mapping, f"{port}/").result()
"""


@pytest.mark.slow
def test_program_that_outlives_the_tests_is_not_a_leak(pytester: pytest.Pytester) -> None:
    run(pytester, PROGRAM).assert_outcomes(passed=2, warnings=0)


@pytest.mark.slow
def test_leaks_alongside_a_long_lived_program_are_reported_after_it_stops(
    pytester: pytest.Pytester,
) -> None:
    tests = """
@pytest.fixture(scope="session", autouse=True)
def clean_up_after_the_server():
    yield
    watch.close()
    ended.set()

def test_leaks(program, etcd):
    global watch
    threading.Thread(target=ended.wait, name="my poller").start()
    watch = urllib.request.urlopen(f"{etcd.url}/v3/watch", b'{"create_request": {"key": "aw=="}}')
    watch.readline()

def test_innocent(program, etcd):
    pass
"""
    result = run(pytester, PROGRAM + tests)
    result.assert_outcomes(passed=4, warnings=1)
    result.stdout.fnmatch_lines(
        "*::test_leaks did not end a watch of 'k', the thread 'my poller';*"
    )


@pytest.mark.slow
def test_leaked_mapping_is_blamed_on_one_test_only(pytester: pytest.Pytester) -> None:
    tests = """
def test_leaks(etcd):
    etcd.client.mapping("k")

def test_innocent(etcd):
    while not etcd.watched():
        ended.wait(0.005)
"""
    result = run(pytester, tests)
    result.assert_outcomes(passed=2, warnings=1)
    result.stdout.fnmatch_lines("*::test_leaks did not end a watch of 'k';*")


@pytest.mark.slow
@pytest.mark.every_build
def test_watch_that_was_closed_behind_a_cut_link_is_not_a_leak(pytester: pytest.Pytester) -> None:
    tests = """
def test_cut(etcd):
    from pyetcd.client import Client

    link = etcd.link()
    with Client(link.url) as client, client.watch("k"):
        link.cut()
"""
    run(pytester, tests).assert_outcomes(passed=1, warnings=0)


@pytest.mark.slow
@pytest.mark.every_build
def test_links_are_closed_or_healed_after_their_test(pytester: pytest.Pytester) -> None:
    tests = """
@pytest.fixture(scope="session")
def lasting(etcd_server):
    return etcd_server.link()

def test_open_one_link_and_crash_another(etcd, lasting):
    global own
    own = etcd.link()
    lasting.crash()

def test_links_from_the_previous_test_are_healed_or_closed(etcd, lasting):
    urllib.request.urlopen(f"{lasting.url}/version").close()
    with pytest.raises(RuntimeError, match="is closed"):
        own.heal()
"""
    run(pytester, tests).assert_outcomes(passed=2, warnings=0)


@pytest.mark.slow
@pytest.mark.every_build
def test_factories_start_other_servers_and_clusters(pytester: pytest.Pytester) -> None:
    result = run(
        pytester,
        """
def test_factories(etcd_factory, etcd_cluster_factory):
    one, other = etcd_factory("--max-request-bytes=1000"), etcd_factory()
    put(one)
    assert is_empty(other)
    assert len(etcd_cluster_factory(1).endpoints) == 1

def test_cluster(etcd_cluster):
    assert len(etcd_cluster.endpoints) == 3
    put(etcd_cluster.leader)
""",
    )
    result.assert_outcomes(passed=2)


@pytest.mark.slow
@pytest.mark.every_build
def test_option_selects_a_running_server(pytester: pytest.Pytester) -> None:
    tests = """
def test_server(etcd):
    assert is_empty(etcd)
    put(etcd)

def test_server_is_empty_for_the_next_test(etcd):
    assert is_empty(etcd)

def test_member(etcd):
    assert etcd.member_id == etcd.leader_id != 0
    etcd.catch_up()

def test_control(etcd):
    etcd.kill()

def test_watched(etcd):
    while "k" not in etcd.watched():
        pass

def test_flags(etcd_factory):
    etcd_factory("--max-txn-ops=1000")

def test_cluster(etcd_cluster):
    pass
"""
    with Server() as etcd:
        result = run(pytester, tests, "--etcd-url", etcd.url, "-rs")
        result.assert_outcomes(passed=3, skipped=4)
        result.stdout.fnmatch_lines(f"SKIPPED * {etcd.url} is an external one")


@pytest.mark.slow
@pytest.mark.parametrize("server", SERVERS)
def test_external_server_has_no_users_or_keys_from_earlier_tests(
    pytester: pytest.Pytester, server: str
) -> None:
    tests = """
def put_v2(etcd):
    key = urllib.request.Request(f"{etcd.url}/v2/keys/dir/k", b"value=v", method="PUT")
    urllib.request.urlopen(key).close()

def test_users(etcd):
    put_v2(etcd)
    etcd.client.role_add("reader")
    etcd.enable_auth("secret")
    put(etcd)

def test_server_is_empty_for_the_next_test(etcd):
    assert is_empty(etcd)
    assert (etcd.client.user_list(), etcd.client.role_list()) == ((), ())
    with urllib.request.urlopen(f"{etcd.url}/v2/keys") as answer:
        assert b"/dir" not in answer.read()

def test_leave_authentication_enabled(etcd):
    etcd.enable_auth("other")
"""
    with Server(command=command_of(server)) as etcd:
        run(pytester, tests, "--etcd-url", etcd.url).assert_outcomes(passed=3)
        assert etcd.client.user_list() == ()


@pytest.mark.slow
def test_running_server_that_cannot_be_emptied_is_reported(pytester: pytest.Pytester) -> None:
    tests = """
def test_users(etcd):
    etcd.enable_auth("secret")
    etcd.client.user_passwd("root", "unknown")

def test_server_is_empty_for_the_next_test(etcd):
    pass
"""
    with Server() as etcd:
        result = run(pytester, tests, "--etcd-url", etcd.url)
        result.assert_outcomes(passed=1, errors=2)
        result.stdout.fnmatch_lines(
            f"*RuntimeError: {etcd.url} still has keys or users of an earlier test, because it"
            " refused to delete them: *invalid user ID or password"
        )
        result.stdout.fnmatch_lines("*The last test that used the server is *.py::test_users.")


@pytest.mark.slow
@pytest.mark.every_build
def test_server_with_keys_is_refused(pytester: pytest.Pytester) -> None:
    """The tests would delete the keys."""
    with Server() as etcd:
        etcd.client.put("k", "v")
        result = run(pytester, "def test_server(etcd): pass", "--etcd-url", etcd.url)
        result.assert_outcomes(errors=1)
        result.stdout.fnmatch_lines(f"*RuntimeError: {etcd.url} has 1 keys, which the tests would*")
        assert etcd.client.get("k").value == b"v"


@pytest.mark.slow
def test_plugin_imports_nothing_before_it_is_used() -> None:
    program = "import sys, pyetcd.pytest_plugin; print(*sys.modules)"
    imported = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True)
    modules = [name for name in imported.stdout.decode().split() if name.startswith("pyetcd")]
    assert sorted(modules) == ["pyetcd", "pyetcd.pytest_plugin"]


@pytest.mark.slow
@pytest.mark.every_build
def test_assertions_of_pyetcd_are_not_rewritten(pytester: pytest.Pytester) -> None:
    """pytest would spend seconds on it."""
    result = run(
        pytester,
        """
import sys
from importlib.util import find_spec

@pytest.mark.parametrize("name", ["pyetcd.base.parsers.urls", "raft.types"])
def test_loader(monkeypatch, name):
    pytest.register_assert_rewrite(name)
    monkeypatch.delitem(sys.modules, name, raising=False)
    assert "pytest" not in type(find_spec(name).loader).__module__
""",
    )
    result.assert_outcomes(passed=2)


@pytest.mark.slow
def test_server_is_imported_without_its_client() -> None:
    """Many tests have a client of their own, and aiohttp takes long to import."""
    program = "import sys, pyetcd.testing; print('aiohttp' in sys.modules)"
    imported = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True)
    assert imported.stdout == b"False\n"


def test_plugin_loads_in_pytest_6(monkeypatch: pytest.MonkeyPatch) -> None:
    """pytest loads it in every environment where pyetcd is installed."""
    for name in ("Config", "Parser", "Pytester", "Stash", "StashKey", "TestReport"):
        monkeypatch.delattr(pytest, name)
    assert "etcd" in runpy.run_path(pyetcd.pytest_plugin.__file__)


@pytest.mark.slow
@pytest.mark.every_build
def test_fault_that_never_fired_is_reported_for_its_test(pytester: pytest.Pytester) -> None:
    tests = """
def test_typo(etcd):
    etcd.disturb_next_write("lost", key="jobs/")
    put(etcd)

def test_next(etcd):
    put(etcd)
"""
    result = run(pytester, tests)
    result.assert_outcomes(passed=2)
    result.stdout.fnmatch_lines(["*::test_typo", "*disturb_next_write('lost') had no effect*"])


@pytest.mark.slow
def test_environment_leads_to_the_servers_of_a_test_and_is_then_restored(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    tests = """
import os
from pyetcd.client import Client

def write():
    with Client.from_environment() as client:
        client.put("k", "v")

@pytest.fixture(scope="session")
def wide(etcd_server):
    write()
    yield
    write()

def test_server(wide, etcd):
    write()
    assert not is_empty(etcd)
    assert (os.environ["PYETCDCTL_DIR"], os.environ.get("ETCDCTL_USER")) == ("", None)

def test_dotenv(etcd, monkeypatch):
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", "127.0.0.1:0")
    with pytest.warns(RuntimeWarning, match="no longer name a test server"):
        write()
    assert not is_empty(etcd)

def test_cluster(etcd_cluster):
    write()
    assert not is_empty(etcd_cluster.leader)

def test_factory(etcd_factory):
    assert os.environ["ETCDCTL_ENDPOINTS"] != REAL
    first, second = etcd_factory(tls=True), etcd_factory()
    write()
    assert (is_empty(first), is_empty(second)) == (False, True)

def test_own_choice(monkeypatch, etcd, etcd_factory):
    other = etcd_factory()
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", other.url)
    write()
    assert (is_empty(other), is_empty(etcd)) == (False, True)

def test_without_a_server():
    assert (os.environ["ETCDCTL_ENDPOINTS"], os.environ["PYETCDCTL_DIR"]) == (REAL, "production")
"""
    with Server() as real:
        monkeypatch.setenv("ETCDCTL_ENDPOINTS", real.url)
        monkeypatch.setenv("ETCDCTL_USER", "root:production")
        monkeypatch.setenv("PYETCDCTL_DIR", "production")
        run(pytester, tests.replace("REAL", repr(real.url))).assert_outcomes(passed=6)
        assert real.client.get("k") is None
