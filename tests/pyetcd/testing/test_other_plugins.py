"""The fixtures beside other pytest plugins and concurrency libraries, with warnings as errors."""

import pytest

pytestmark = pytest.mark.slow


def run(pytester: pytest.Pytester, tests: str, options: str = "") -> pytest.RunResult:
    """Run tests in a new process, with only our plugin and those that `options` name."""
    pytester.makepyfile("import pytest\n" + tests)
    arguments = ["-p", "pyetcd.pytest_plugin", "-W", "error", *options.split()]
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
        return pytester.runpytest_subprocess(*arguments, timeout=25)


def test_pytest_socket_still_blocks_everything_but_etcd(pytester: pytest.Pytester) -> None:
    tests = """
import socket
from pytest_socket import SocketBlockedError, SocketConnectBlockedError

pytestmark = pytest.mark.filterwarnings("ignore:A test tried to use socket")

def test_server(etcd):
    etcd.client.put("k", "v")
    with pytest.raises(SocketConnectBlockedError):
        socket.socket().connect(("127.0.0.2", etcd.port))

def test_without_etcd():
    with pytest.raises(SocketBlockedError):
        socket.socket()

def test_fixtures_of_earlier_tests(etcd_server):
    socket.create_connection((etcd_server.host, etcd_server.port)).close()

@pytest.mark.disable_socket
def test_cluster(etcd_cluster):
    etcd_cluster.leader.client.put("k", "v")
"""
    run(pytester, tests, "-p pytest_socket --disable-socket").assert_outcomes(passed=4)


def test_fixtures_work_if_time_is_frozen_before_the_first_server(pytester: pytest.Pytester) -> None:
    tests = """
import freezegun

@pytest.fixture(scope="session", autouse=True)
def frozen():
    with freezegun.freeze_time("2024-01-01"):
        yield

def test_server(etcd):
    etcd.client.put("k", "v", ttl_seconds=5)
    etcd.advance(5)
    assert etcd.client.get("k") is None
"""
    run(pytester, tests).assert_outcomes(passed=1)


def test_fixtures_work_with_anyio_on_asyncio_and_trio(pytester: pytest.Pytester) -> None:
    tests = """
import anyio
from pyetcd.testing import Server

@pytest.mark.anyio
async def test_servers(etcd):
    await anyio.to_thread.run_sync(etcd.client.put, "k", "v")
    async with Server() as other:
        with other.client.lock("l"):
            other.client.put("k", etcd.client.get_value("k"))
"""
    run(pytester, tests, "-p anyio").assert_outcomes(passed=2)


@pytest.mark.extended
def test_fixtures_work_with_xdist_in_random_order(pytester: pytest.Pytester) -> None:
    tests = """
@pytest.mark.parametrize("number", range(2))
@pytest.mark.parametrize("end", ["kill", "stop", "pause", "reset", "link"])
def test_server(etcd, end, number):
    assert etcd.client.put("k", "v") == 2
    getattr(etcd, end)()
"""
    options = "-p xdist -n 2 -p random_order --random-order-seed=1"
    run(pytester, tests, options).assert_outcomes(passed=10)


GEVENT = """
def test_greenlets(etcd):
    import gevent
    from pyetcd.client import Client

    def work():
        with Client(etcd.link().url) as client, client.lock("l"):
            client.put("k", "v")

    gevent.joinall([gevent.spawn(work) for _ in range(2)], raise_error=True)
    etcd.pause()
    etcd.resume()
    etcd.advance(5)
    assert etcd.client.get("k").version == 2
    # Passwords are hashed in a thread pool.
    etcd.enable_auth("secret")
    etcd.client.put("k", "v")

def test_cluster(etcd_cluster):
    etcd_cluster.followers[0].pause()
    etcd_cluster.leader.client.put("k", "v")
"""


def test_fixtures_work_if_gevent_patches_in_conftest(pytester: pytest.Pytester) -> None:
    pytester.makeconftest("from gevent import monkey; monkey.patch_all()")
    result = run(pytester, GEVENT)
    result.assert_outcomes(passed=2)
    assert (result.ret, result.errlines) == (0, [])


def test_fixtures_work_if_gevent_patches_while_the_server_runs(pytester: pytest.Pytester) -> None:
    first = """
@pytest.mark.filterwarnings("ignore:Monkey-patching")
def test_patch(etcd):
    from gevent import monkey

    etcd.client.put("k", "v")
    monkey.patch_all()
    etcd.client.put("k", "v")
"""
    # Python reports an error when any thread exits that was started before gevent's patches.
    options = "-W ignore::pytest.PytestUnraisableExceptionWarning"
    run(pytester, first + GEVENT, options).assert_outcomes(passed=3)
