"""A pytest plugin that records which lines each test executes, or runs only the given tests."""

import json
import time
from pathlib import Path

import pytest
from coverage import Coverage


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--baseline-of", help="record the executed lines of this file")
    parser.addoption("--baseline-seconds", type=float, help="the time for the tests")
    parser.addoption("--baseline-output", type=Path, help="write the record to this file")
    parser.addoption("--only-tests", type=Path, help="a JSON file with the IDs of the tests to run")


def pytest_configure(config: pytest.Config) -> None:
    options = config.option
    if options.baseline_of:
        recorder = _Recorder(options.baseline_of, options.baseline_seconds, options.baseline_output)
        config.pluginmanager.register(recorder)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.option.only_tests:
        chosen = set(json.loads(config.option.only_tests.read_text()))
        items[:] = [item for item in items if item.nodeid in chosen]


class _Recorder:
    def __init__(self, source: str, seconds: float, output: Path) -> None:
        self._source = str(Path(source).resolve())
        self._seconds = seconds
        self._output = output
        self._start = 0.0
        self._passed: list[str] = []
        self._coverage = Coverage(data_file=None, config_file=False, include=[self._source])
        self._coverage.set_option("run:disable_warnings", ["no-data-collected", "trace-changed"])
        # The default core of Python 3.14 lacks contexts.
        self._coverage.set_option("run:core", "ctrace")

    def pytest_collection_finish(self) -> None:
        self._start = time.monotonic()
        self._coverage.start()

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        # The closest file always finishes, or most survivors would be false alarms.
        is_closest = not self._passed or self._passed[0].startswith(nodeid.partition("::")[0])
        if not is_closest and time.monotonic() - self._start > self._seconds:
            pytest.exit("the time for this file is over", pytest.ExitCode.OK)
        self._coverage.switch_context(nodeid)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "call" and report.passed:
            self._passed.append(report.nodeid)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        self._coverage.stop()
        tests_of_line = self._coverage.get_data().contexts_by_lineno(self._source)
        lines = {
            test: [line for line, tests in tests_of_line.items() if test in tests]
            for test in self._passed
        }
        self._output.write_text(json.dumps({"selected": session.testscollected, "lines": lines}))
