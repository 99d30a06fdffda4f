"""pytest fixtures with etcd servers. docs/testing.md shows how to use them.

Nothing else of pyetcd is imported before a test uses a fixture, so other tests start as fast as
without this plugin. Fixtures are annotated with `Generator`, because editors understand no other
type. pytest 6 can load this module, because it is also installed where no test needs etcd.
"""

from __future__ import annotations

import logging
import sys
import threading
import time
import warnings
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from functools import partial
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

import pytest

if TYPE_CHECKING:
    from pluggy import Result

    from pyetcd.testing import Cluster, Server

# Clients need a moment to end their watches and threads.
_LEAK_SECONDS: Final = 0.2
_POLL_SECONDS: Final = 0.005
# Threads of servers, and of event loops that are still in use.
_OTHER_THREADS: Final = ("etcd", "wal", "snapshot_", "bcrypt_", "asyncio_")
_INSTALLED_IN: Final = str(Path(__file__).parents[1])

# The servers of each test, whose logs are in its report.
_servers: Final[WeakKeyDictionary[pytest.Item, list[Server]]] = WeakKeyDictionary()
# The last test that used the fixture `etcd`, by its server.
_last_tests: Final[WeakKeyDictionary[Server, str]] = WeakKeyDictionary()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options that choose another server."""
    group = parser.getgroup("etcd")
    group.addoption(
        "--etcd-url", metavar="URL", help="use this running server, and delete all of its keys"
    )
    group.addoption(
        "--etcd-exec",
        metavar="COMMAND",
        default="",
        help="start real etcd servers, such as /usr/bin/etcd",
    )


class _OwnModules:
    """Finds the modules of this distribution before pytest does.

    pytest would rewrite the assertions of all of them, which takes seconds, because it expects
    a distribution with a plugin to consist of helpers for tests.
    """

    @staticmethod
    def find_spec(
        name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name.partition(".")[0] not in ("pyetcd", "raft"):
            return None
        spec = PathFinder.find_spec(name, path, target)
        # Projects can have tests in a folder with such a name.
        return spec if spec and (spec.origin or "").startswith(_INSTALLED_IN) else None


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Import pyetcd as it is, also in the first conftest.py."""
    sys.meta_path.insert(0, _OwnModules)
    early_config.add_cleanup(partial(sys.meta_path.remove, _OwnModules))


def pytest_configure(config: pytest.Config) -> None:
    """Describe the mark."""
    config.addinivalue_line(
        "markers", "etcd_faults(seed): delay or drop etcd's responses, and change leaders"
    )


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Result[pytest.TestReport]]:
    """Add the logs of the servers to the report of a failed test."""
    report = (yield).get_result()
    if report.failed:
        for server in _servers.get(item, []):
            if server.log:
                report.sections.append((f"Log of the etcd server {server.name}", server.log))


@contextmanager
def _logged() -> Iterator[None]:
    """Let pytest capture the log of servers in this process, and show it if the test fails."""
    loggers = [logging.getLogger(name) for name in ("pyetcd", "raft")]
    levels = [logger.level for logger in loggers]
    for logger in loggers:
        logger.setLevel(logging.INFO)
    try:
        yield
    finally:
        for logger, level in zip(loggers, levels, strict=True):
            logger.setLevel(level)


@pytest.fixture(scope="session")
def etcd_server(pytestconfig: pytest.Config) -> Generator[Server, None, None]:
    """A server shared by the whole test session. Most tests should use `etcd`, which resets it."""
    with _make_server(pytestconfig) as server:
        yield server


@pytest.fixture
def etcd(etcd_server: Server, request: pytest.FixtureRequest) -> Generator[Server, None, None]:
    """A running etcd server with no keys, leases or users.

    Connect to `etcd.url`, or use the ready-made `etcd.client`. The server is shared between tests
    and reset before each one. The fixture warns if a test leaks a watch or a thread.
    """
    etcd_server.end_faults()
    if etcd_server.is_paused:
        etcd_server.resume()
    if not etcd_server.is_running:
        etcd_server.start()
    last_test = _last_tests.get(etcd_server, "")
    _last_tests[etcd_server] = request.node.nodeid
    try:
        etcd_server.reset()
    except RuntimeError as error:
        error.add_note(f"The last test that used the server is {last_test}.")
        raise
    _servers[request.node] = [etcd_server]
    threads = set(threading.enumerate())
    with _logged(), _faults(request, etcd_server):
        yield etcd_server
    _warn_of_leaks(request.node.nodeid, partial(_leaks, etcd_server, threads))


@pytest.fixture
def etcd_cluster(
    etcd_cluster_factory: Callable[..., Cluster], request: pytest.FixtureRequest
) -> Generator[Cluster, None, None]:
    """A new three-member cluster, which is shut down after the test.

    Connect to `etcd_cluster.endpoints`.
    """
    cluster = etcd_cluster_factory()
    with _faults(request, cluster):
        yield cluster


@pytest.fixture
def etcd_factory(request: pytest.FixtureRequest) -> Generator[Callable[..., Server], None, None]:
    """A function that starts an additional server, as in `etcd_factory("--max-txn-ops=1000")`.

    It accepts `pyetcd` flags and `tls=True`. The servers are shut down after the test.
    """
    with _logged(), ExitStack() as started:

        def start(*flags: str, tls: bool = False) -> Server:
            server = started.enter_context(_make_server(request.config, *flags, tls=tls))
            _servers.setdefault(request.node, []).append(server)
            return server

        yield start


@pytest.fixture
def etcd_cluster_factory(
    request: pytest.FixtureRequest,
) -> Generator[Callable[..., Cluster], None, None]:
    """A function that starts a cluster of a given size, as in `etcd_cluster_factory(5)`.

    It also accepts `pyetcd` flags and `tls=True`. The clusters are shut down after the test.
    """
    with _logged(), ExitStack() as started:

        def start(size: int = 3, *flags: str, tls: bool = False) -> Cluster:
            cluster = started.enter_context(_make_cluster(request.config, size, *flags, tls=tls))
            _servers.setdefault(request.node, []).extend(cluster.members)
            return cluster

        yield start


@contextmanager
def _faults(request: pytest.FixtureRequest, etcd: Server | Cluster) -> Iterator[None]:
    """Inject faults if the test has the mark, and report a planned fault that never fired."""
    mark = request.node.get_closest_marker("etcd_faults")
    if mark is not None:
        etcd.inject_faults(*mark.args, **mark.kwargs)
    try:
        yield
        etcd._warn_of_unused_fault()
    finally:
        if mark is not None:
            etcd.end_faults()


def _announce(config: pytest.Config) -> None:
    """Show at once why a test with a real server sleeps, although pytest captures its output."""
    from pyetcd.testing.other_process import OtherProcess

    capture = config.pluginmanager.getplugin("capturemanager")

    def announce(line: str) -> None:
        with capture.global_and_fixture_disabled() if capture else nullcontext():
            print(f"\n{line}", file=sys.stderr, flush=True)  # noqa: T201  (shown to the user)

    OtherProcess.announce = staticmethod(announce)


def _make_server(config: pytest.Config, *flags: str, tls: bool = False) -> Server:
    from pyetcd.testing import Server
    from pyetcd.testing.remote import Remote

    url = config.getoption("--etcd-url")
    _announce(config)
    if not url:
        return Server(*flags, tls=tls, command=config.getoption("--etcd-exec"))
    if flags or tls:
        pytest.skip("the test needs a server with its own flags; run it without --etcd-url")
    return Server(backend=Remote(url))


def _make_cluster(config: pytest.Config, size: int, *flags: str, tls: bool) -> Cluster:
    from pyetcd.testing import Cluster

    if config.getoption("--etcd-url"):
        pytest.skip("the test needs a cluster of its own, not the server of --etcd-url")
    _announce(config)
    return Cluster(size, *flags, tls=tls, command=config.getoption("--etcd-exec"))


def _leaks(server: Server, threads: set[threading.Thread]) -> list[str]:
    """Return what the clients of a test have not ended; `threads` ran before the test."""
    from unittest import SkipTest

    watched: list[str] = []
    if server.is_running and not server.is_paused:
        with suppress(SkipTest):  # Only servers in this process know.
            watched = server.watched()
    return [f"a watch of {key!r}" for key in watched] + [
        f"the thread {thread.name!r}"
        for thread in threading.enumerate()
        if thread not in threads and not thread.name.startswith(_OTHER_THREADS)
    ]


def _warn_of_leaks(test: str, find: Callable[[], list[str]]) -> None:
    deadline = time.monotonic() + _LEAK_SECONDS
    while (leaks := find()) and time.monotonic() < deadline:
        time.sleep(_POLL_SECONDS)
    if leaks:
        cure = "use clients in a with block, or call close()"
        text = f"{test} did not end {', '.join(leaks)}; {cure}"
        warnings.warn(pytest.PytestWarning(text), stacklevel=2)
