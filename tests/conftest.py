"""Options of the test run."""

import gc
import logging
import os
import signal
import tempfile
import threading
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from pyetcd.base.system.logs import PACKAGES
from pyetcd.base.system.process import STOP_SIGNALS, raise_descriptor_limit
from pyetcd.base.system.side_thread import SAVING_THREAD
from scripts.harness import hosts
from scripts.harness.init_cluster import InitCluster
from scripts.harness.processes import OTHER_SERVER

pytest_plugins = [
    "pyetcd.pytest_plugin",
    "pytester",
    "tests.support.module_server",
    "tests.support.prerequisites",
]
pytest.register_assert_rewrite("scripts.harness.greedy_clients")

# By default, a property test fails if one example takes 200 ms, which happens on a busy machine.
settings.register_profile(
    "untimed", settings(), deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("untimed")

# With Python's default, a quarter of the time to collect the tests goes to garbage collection.
gc.set_threshold(50_000)

# Each reserved port holds a descriptor until the run ends, and macOS allows only 256 by default.
raise_descriptor_limit()

# Windows has no SIGHUP or SIGPIPE.
_HANDLED_SIGNALS = [
    *STOP_SIGNALS,
    *(signum for signum in signal.Signals if signum.name in ("SIGHUP", "SIGPIPE")),
]


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add `--rewrite`."""
    parser.addoption(
        "--rewrite",
        action="store_true",
        help="write what golden scripts print into the scripts; then read the difference",
    )


def pytest_configure(config: pytest.Config) -> None:
    """Refuse `--rewrite` where nobody would read the difference; take signals as usual.

    A shell and `nohup` let processes ignore some, and so all that are started from there. Tests
    send these signals to some of them.
    """
    for name, usual in (("SIGINT", signal.default_int_handler), ("SIGHUP", signal.SIG_DFL)):
        signum = getattr(signal, name, None)  # Windows has no SIGHUP.
        if signum and signal.getsignal(signum) == signal.SIG_IGN:
            signal.signal(signum, usual)
    if config.getoption("--rewrite") and os.environ.get("CI"):
        raise pytest.UsageError("--rewrite is refused in CI: commit the scripts as they should be")


def pytest_collection_finish() -> None:
    """Exempt the modules and the collected tests from garbage collections, which they slow down."""
    gc.freeze()


@pytest.hookimpl(wrapper=True)
def pytest_report_to_serializable() -> Generator[None, object, object]:
    """Escape lone surrogates in a test's output, which would crash the worker that reports it."""
    return _escaped((yield))


def _escaped(value: object) -> object:
    if isinstance(value, str):
        return value.encode(errors="backslashreplace").decode()
    if isinstance(value, dict):
        return {key: _escaped(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return type(value)(map(_escaped, value))
    return value


@pytest.fixture(autouse=True)
def restored_log_levels() -> Iterator[None]:
    """Undo a change of the log level, which any test can make through a member's API."""
    levels = {logger: logger.level for logger in map(logging.getLogger, PACKAGES)}
    yield
    for logger, level in levels.items():
        if logger.level != level:
            logger.setLevel(level)


@pytest.fixture(autouse=True)
def restored_signal_handlers() -> Iterator[None]:
    """Remove the handlers that a command leaves behind when a test runs it in this process."""
    handlers = {signum: signal.getsignal(signum) for signum in _HANDLED_SIGNALS}
    yield
    for signum, handler in handlers.items():
        if signal.getsignal(signum) is not handler:
            signal.signal(signum, handler)


@pytest.fixture(autouse=True)
def finished_saves() -> Iterator[None]:
    """Wait for the threads that still save a file, which would call the next test's patches."""
    yield
    for thread in threading.enumerate():
        if thread.name == SAVING_THREAD and thread.is_alive():
            thread.join(10)  # One that cannot write its file retries until it is stopped.


@pytest.fixture
def init_cluster(tmp_path: Path) -> Iterator[InitCluster]:
    """The recommended cluster: three processes with the settings of `pyetcd init`."""
    if reason := "needs pyetcd" if OTHER_SERVER else hosts.why_not():
        pytest.skip(reason)
    with InitCluster(tmp_path) as cluster:
        try:
            yield cluster
        finally:
            for member in cluster.members:
                print(member.log_end())  # noqa: T201 (shown after a failure)


@pytest.fixture
def rewrite(request: pytest.FixtureRequest) -> bool:
    """Whether golden scripts are to be written instead of compared."""
    return bool(request.config.getoption("--rewrite"))


@pytest.fixture
def collector_off() -> Iterator[None]:
    """Disable the garbage collector. `gc.get_objects` returns only the objects of the test."""
    gc.disable()
    # Not `gc.collect`, which takes long after many tests.
    gc.freeze()
    yield
    gc.unfreeze()
    gc.enable()


@pytest.fixture
def socket_folder() -> Iterator[Path]:
    """A folder for Unix sockets, for whose addresses `tmp_path` is too long on macOS."""
    with tempfile.TemporaryDirectory() as folder:
        yield Path(folder)
