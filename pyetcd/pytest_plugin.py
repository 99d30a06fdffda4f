"""pytest fixtures that provide etcd servers. docs/use/testing.md shows how to use them.

The rest of pyetcd is imported only if a suite uses a fixture or sets `etcd_settings`, so other
suites are not slowed down. `lazy import` cannot do that, as pytest reads every name of a plugin.
Fixtures are annotated with `Generator`, the only type from which editors infer a fixture's value.
This module must work with pytest 6, because even unrelated projects with an old pytest load it.
"""

from __future__ import annotations

import logging
import os
import socket
import sys
import warnings
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary, WeakSet

import pytest

if TYPE_CHECKING:
    from pluggy import Result

    from pyetcd.testing import Cluster, Server
    from pyetcd.testing.application import Application
    from pyetcd.testing.environment import Environment
    from pyetcd.testing.leaks import LeakCheck

_FIXTURES: Final = {"etcd_server", "etcd_factory", "etcd_cluster_factory"}
_INSTALLED_IN: Final = str(Path(__file__).parents[1])

# The servers that each test uses, so that their logs can be added to its report
_servers: Final[WeakKeyDictionary[pytest.Item, list[Server]]] = WeakKeyDictionary()
# For each server, the last test that used it through the `etcd` fixture
_last_tests: Final[WeakKeyDictionary[Server, str]] = WeakKeyDictionary()
_leak_checks: Final[dict[Server, LeakCheck]] = {}
# The sessions in which a fixture with a scope wider than one test has used `etcd_server`
_with_programs: Final[WeakSet[pytest.Session]] = WeakSet()
# The name of the `_WithSettings` plugin
_WITH_SETTINGS: Final = "etcd_settings"
_ISOLATION: Final = "etcd_isolation"


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options that replace the in-process server with an external one, or fill it."""
    parser.addini(
        "etcd_settings",
        "FILE PREFIX: start etcd before any import, and store this file in it before each test",
        type="linelist",
    )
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
    """An import hook that finds this distribution's modules before pytest's hook does.

    pytest assumes that a distribution with a plugin consists of test helpers, and would spend
    seconds rewriting the assertions in all of its modules.
    """

    @staticmethod
    def find_spec(
        name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name.partition(".")[0] not in ("pyetcd", "raft"):
            return None
        spec = PathFinder.find_spec(name, path, target)
        # Ignore a project's own test folder that happens to have one of these names.
        return spec if spec and (spec.origin or "").startswith(_INSTALLED_IN) else None


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Prepare for the first imports, by conftest.py or by a plugin such as pytest-django."""
    sys.meta_path.insert(0, _OwnModules)
    early_config.add_cleanup(partial(sys.meta_path.remove, _OwnModules))
    _connect_application(early_config, is_early=True)


class _WithSettings:
    """A plugin that is only registered if the option `etcd_settings` is set."""

    def __init__(self, application: Application) -> None:
        self.application = application

    @pytest.fixture(autouse=True)
    def _etcd_settings(self, etcd_server: Server, request: pytest.FixtureRequest) -> None:
        """Start every test from the settings file, even if it does not ask for `etcd`."""
        if etcd_server is not self.application.server:
            pytest.fail("etcd_settings does not work with your own etcd_server", pytrace=False)
        if "etcd" in request.fixturenames:
            request.getfixturevalue("etcd")
        else:
            _revive(etcd_server)
            _reset(etcd_server, request)


class _Isolation:
    """A plugin that leads the environment to a test's servers, including during its fixtures.

    Hooks do this, because a fixture would miss the setup and teardown of those with a wider scope.
    """

    def __init__(self) -> None:
        self._inherited: dict[str, str] = {}
        self._environment: Environment | None = None
        # The value of `etcd_server`, unless a project uses that name for something else
        self._shared: Server | None = None

    def isolate(self) -> Environment:
        """Return the current test's environment, which hides the inherited variables."""
        from pyetcd.testing.environment import Environment

        self._environment = self._environment or Environment(self._inherited)
        return self._environment

    def pytest_collection_finish(self) -> None:
        self._inherited = dict(os.environ)

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None]:
        fixtures = getattr(item, "fixturenames", ())
        if self._shared and "etcd_server" in fixtures:
            self.isolate().lead_to([self._shared])
        elif not _FIXTURES.isdisjoint({*fixtures} - {"etcd_server"}):
            self.isolate()
        yield
        self.pytest_unconfigure()

    def pytest_unconfigure(self) -> None:
        if self._environment:
            self._environment.close()
            self._environment = None

    @pytest.hookimpl(hookwrapper=True)
    def pytest_fixture_setup(
        self, fixturedef: pytest.FixtureDef[object], request: pytest.FixtureRequest
    ) -> Generator[None, Result[object]]:
        outcome = yield
        if outcome.excinfo or "pyetcd.testing" not in sys.modules:
            return
        from pyetcd.testing import Server

        if fixturedef.argname == "etcd_server" and isinstance(
            value := outcome.get_result(), Server
        ):
            self._shared = value
            self.isolate().lead_to([value])
        elif (shared := self._shared) and fixturedef.scope != "function":
            if "etcd_server" in fixturedef.argnames:
                # This precedes the fixture's teardown, which may follow a test without a server.
                request.addfinalizer(lambda: self.isolate().lead_to([shared]))


def _isolate(request: pytest.FixtureRequest) -> Environment:
    plugin: _Isolation = request.config.pluginmanager.getplugin(_ISOLATION)
    return plugin.isolate()


def _connect_application(config: pytest.Config, *, is_early: bool) -> None:
    """Start the server now if `etcd_settings` is set, and store the settings in it."""
    lines = config.getini("etcd_settings")
    if not lines or _application(config) is not None:
        return
    from pyetcd.client import ClientError
    from pyetcd.testing.application import Application, read_files

    started = ExitStack()
    config.add_cleanup(started.close)
    folder = config.inipath.parent if config.inipath else config.rootpath
    try:
        kvs = read_files(lines, folder, lambda text: _warn([text]))
        server = started.enter_context(_make_server(config, is_early=is_early))
        application = started.enter_context(Application.connected(server, kvs))
    except (ValueError, RuntimeError, OSError, ClientError) as error:
        raise pytest.UsageError(f"etcd_settings: {error}") from error
    config.pluginmanager.register(_WithSettings(application), _WITH_SETTINGS)


def _application(config: pytest.Config) -> Application | None:
    plugin: _WithSettings | None = config.pluginmanager.getplugin(_WITH_SETTINGS)
    return plugin.application if plugin else None


def pytest_configure(config: pytest.Config) -> None:
    # If a conftest.py loads this plugin, this is the first opportunity.
    _connect_application(config, is_early=False)
    config.pluginmanager.register(_Isolation(), _ISOLATION)
    config.addinivalue_line(
        "markers", "etcd_faults(seed): delay or drop etcd's responses, and change leaders"
    )


def pytest_collection_finish(session: pytest.Session) -> None:
    """Import the server early, before fixtures can patch the modules that the server uses."""
    if any(_FIXTURES.intersection(getattr(item, "fixturenames", ())) for item in session.items):
        import_module("pyetcd.testing")


@pytest.hookimpl(tryfirst=True)
def pytest_fixture_setup(
    fixturedef: pytest.FixtureDef[object], request: pytest.FixtureRequest
) -> None:
    """Allow fixtures to connect to etcd, and record whether their clients may outlive a test."""
    _allow_loopback(request.config, [fixturedef.argname, *request.fixturenames])
    if fixturedef.scope != "function" and "etcd_server" in fixturedef.argnames:
        _with_programs.add(request.session)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    """Allow the test to connect to etcd, even if its fixtures were all set up by earlier tests."""
    _allow_loopback(item.config, getattr(item, "fixturenames", ()))


def _allow_loopback(config: pytest.Config, fixtures: Sequence[str]) -> None:
    """If pytest-socket has blocked a test that uses etcd, allow loopback connections only.

    Nothing needs to be undone, because pytest-socket lifts all restrictions after each test.
    """
    if socket.socket.__module__ == "pytest_socket" and not _FIXTURES.isdisjoint(fixtures):
        guard = sys.modules["pytest_socket"]
        guard.enable_socket()
        allows_unix = config.getoption("--allow-unix-socket", default=False)
        guard.socket_allow_hosts(["127.0.0.1", "::1"], allow_unix_socket=allows_unix)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Result[pytest.TestReport]]:
    """Attach the server logs to a failed test's report."""
    report = (yield).get_result()
    if report.failed:
        for server in _servers.get(item, []):
            if server.log:
                report.sections.append((f"Log of the etcd server {server.name}", server.log))


@contextmanager
def _logged() -> Iterator[None]:
    """Let pytest capture the logs of in-process servers, to show them if the test fails."""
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
def etcd_server(pytestconfig: pytest.Config) -> Generator[Server]:
    """A server shared by the whole test session. Most tests should use `etcd`, which resets it."""
    from pyetcd.testing.leaks import LeakCheck

    application = _application(pytestconfig)
    with nullcontext(application.server) if application else _make_server(pytestconfig) as server:
        _leak_checks[server] = LeakCheck(
            server, application.find_watches() if application else list
        )
        yield server
        _warn(_leak_checks.pop(server).end_session())


@pytest.fixture
def etcd(etcd_server: Server, request: pytest.FixtureRequest) -> Generator[Server]:
    """A running etcd server with no keys, leases or users.

    Connect to `etcd.url`, or use the ready-made `etcd.client`. The server is shared between tests
    and reset before each one. The fixture warns if a test leaks a watch or a thread.

    With the option `etcd_settings`, the server has the keys of that file instead of none.
    """
    from pyetcd.testing.leaks import LeakCheck

    _revive(etcd_server)
    # The server has no leak check yet if a project has overridden `etcd_server`.
    leaks = _leak_checks.get(etcd_server) or LeakCheck(etcd_server)
    leaks.begin_test()
    _reset(etcd_server, request)
    earlier_routes = list(etcd_server._routes)
    try:
        with _logged(), _faults(request, etcd_server):
            _isolate(request).lead_to([etcd_server])  # Injected faults change the URL.
            yield etcd_server
        for route in etcd_server._routes:
            # A cut link hides that its client has closed a watch, which would look like a leak.
            if route not in earlier_routes and route.link._status.state == "cut":
                route.link.crash()
        _warn(leaks.end_test(request.node.nodeid, has_program=request.session in _with_programs))
    finally:
        etcd_server._close_links(keep=earlier_routes)


def _revive(server: Server) -> None:
    """Undo the faults of the previous test."""
    server.end_faults()
    if server.is_paused:
        server.resume()
    if not server.is_running:
        server.start()


def _reset(server: Server, request: pytest.FixtureRequest) -> None:
    last_test = _last_tests.get(server, "")
    _last_tests[server] = request.node.nodeid
    try:
        (_application(request.config) or server).reset()
    except RuntimeError as error:
        error.add_note(f"The last test that used the server is {last_test}.")
        raise
    _servers[request.node] = [server]


@pytest.fixture
def etcd_cluster(
    etcd_cluster_factory: Callable[..., Cluster], request: pytest.FixtureRequest
) -> Generator[Cluster]:
    """A new three-member cluster, which is shut down after the test.

    Connect to `etcd_cluster.endpoints`. With the option `etcd_settings`, it has that file's keys.
    """
    cluster = etcd_cluster_factory()
    if application := _application(request.config):
        application.store(cluster.leader)
    with _faults(request, cluster):
        if "etcd" not in request.fixturenames:
            _isolate(request).lead_to(cluster.members)
        yield cluster


@pytest.fixture
def etcd_factory(request: pytest.FixtureRequest) -> Generator[Callable[..., Server]]:
    """A function that starts an additional server, as in `etcd_factory("--max-txn-ops=1000")`.

    It accepts `pyetcd` flags and `tls=True`. The servers are shut down after the test.
    """
    with _logged(), ExitStack() as started:

        def start(*flags: str, tls: bool = False) -> Server:
            server = started.enter_context(_make_server(request.config, *flags, tls=tls))
            _servers.setdefault(request.node, []).append(server)
            _lead_to_first(request, [server])
            return server

        yield start


@pytest.fixture
def etcd_cluster_factory(
    request: pytest.FixtureRequest,
) -> Generator[Callable[..., Cluster]]:
    """A function that starts a cluster of a given size, as in `etcd_cluster_factory(5)`.

    It also accepts `pyetcd` flags and `tls=True`. The clusters are shut down after the test.
    """
    with _logged(), ExitStack() as started:

        def start(size: int = 3, *flags: str, tls: bool = False) -> Cluster:
            cluster = started.enter_context(_make_cluster(request.config, size, *flags, tls=tls))
            _servers.setdefault(request.node, []).extend(cluster.members)
            _lead_to_first(request, cluster.members)
            return cluster

        yield start


def _lead_to_first(request: pytest.FixtureRequest, servers: list[Server]) -> None:
    environment = _isolate(request)
    if not environment.servers:
        environment.lead_to(servers)


@contextmanager
def _faults(request: pytest.FixtureRequest, etcd: Server | Cluster) -> Iterator[None]:
    """Inject faults if the test is marked `etcd_faults`. Warn if a planned fault never fired."""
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
    """Bypass output capture, so that users see the notice when `Server.advance` has to sleep."""
    from pyetcd.testing.other_process import OtherProcess

    capture = config.pluginmanager.getplugin("capturemanager")

    def announce(line: str) -> None:
        with capture.global_and_fixture_disabled() if capture else nullcontext():
            print(f"\n{line}", file=sys.stderr, flush=True)  # noqa: T201  (shown to the user)

    OtherProcess.announce = staticmethod(announce)


def _make_server(
    config: pytest.Config, *flags: str, tls: bool = False, is_early: bool = False
) -> Server:
    from pyetcd.testing import Server
    from pyetcd.testing.remote import Remote

    # Before the first conftest.py has been imported, `getoption` does not work yet.
    options = config.known_args_namespace if is_early else config.option
    url = options.etcd_url
    _announce(config)
    if not url:
        return Server(*flags, tls=tls, command=options.etcd_exec)
    if flags or tls:
        pytest.skip("the test needs a server with its own flags; run it without --etcd-url")
    return Server(backend=Remote(url))


def _make_cluster(config: pytest.Config, size: int, *flags: str, tls: bool) -> Cluster:
    from pyetcd.testing import Cluster

    if config.getoption("--etcd-url"):
        pytest.skip("the test needs a cluster of its own, not the server of --etcd-url")
    _announce(config)
    return Cluster(size, *flags, tls=tls, command=config.getoption("--etcd-exec"))


def _warn(texts: list[str]) -> None:
    for text in texts:
        warnings.warn(pytest.PytestWarning(text), stacklevel=2)
