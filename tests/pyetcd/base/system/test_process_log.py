"""The log of a real process, whose stderr is a pipe that the test reads late or never."""

import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

SETUP = """
import logging, os, sys, warnings
from pyetcd.base.system import process_log
log = logging.getLogger("pyetcd")
process_log.start(names=tuple(sys.argv[1:]))
"""
# More than the pipe and the queue hold together
FLOOD = "for number in range(300): log.info('line %d %s', number, 'x' * 10_000)"
PATIENT = "process_log.CLOSE_SECONDS = 60"


@contextmanager
def running(*lines: str, outputs: tuple[str, ...] = ()) -> Iterator[subprocess.Popen[str]]:
    command, pipe = [sys.executable, "-c", SETUP + "\n".join(lines), *outputs], subprocess.PIPE
    with subprocess.Popen(command, stdout=pipe, stderr=pipe, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def test_each_healthy_output_has_a_line_before_the_caller_continues(tmp_path: Path) -> None:
    path = tmp_path / "etcd.log"
    path.write_text("old\n")
    steps = "process_log.WAIT_SECONDS = 60", "log.warning('text')", "os._exit(0)"
    with running(*steps, outputs=("stdout", str(path))) as process:
        line, errors = process.communicate(timeout=60)
    assert line.endswith(" W | etcdmain: text\n")
    assert (path.read_text(), errors) == (f"old\n{line}", "")


def test_full_pipe_blocks_neither_warnings_nor_the_exit() -> None:
    with running(FLOOD, "warnings.warn('x' * 10_000)", "raise ValueError") as process:
        assert process.wait(60) == 1


def test_traceback_of_an_uncaught_error_is_written() -> None:
    with running(PATIENT, "raise ValueError('the reason')") as process:
        assert process.communicate(timeout=60)[1].endswith("ValueError: the reason\n")


@pytest.mark.parametrize("is_blocking", [True, False])
def test_fatal_error_follows_the_queued_lines_and_drops_are_counted(is_blocking: bool) -> None:
    with running(
        "from pyetcd.cli import die",
        f"os.set_blocking(2, {is_blocking})",
        PATIENT,
        FLOOD,
        # Let the test read only once the reason has met a full queue.
        "close = process_log.close",
        "process_log.close = lambda: (print(flush=True), close())",
        "die(OSError('y' * 20_000))",
    ) as process:
        process.stdout.readline()
        log = process.communicate(timeout=60)[1]
    numbers = [int(number) for number in re.findall(r"line (\d+) x{10000}\n", log)]
    assert numbers == sorted(set(numbers))
    assert 0 < sum(map(int, re.findall(r"dropped (\d+) log lines", log))) == 300 - len(numbers)
    assert " C | etcdmain: pyetcd must stop: yyy" in log
