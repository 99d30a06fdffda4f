"""Runs load generators that use etcd's Go client."""

import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from scripts.bench.load import Refused
from scripts.harness import go_programs


@contextmanager
def built(name: str) -> Iterator[Path]:
    """Yield a temporary build of a program, or exit with the reason why there is none."""
    with tempfile.TemporaryDirectory(prefix="bench-") as directory:
        try:
            program = go_programs.build(name, Path(directory))
        except go_programs.CannotBuild as error:
            raise SystemExit(str(error)) from None
        yield program


@contextmanager
def running(program: Path, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    """Yield a process once it has printed that it is ready, and kill it afterwards."""
    pipe = subprocess.PIPE
    with subprocess.Popen([program, *arguments], stdin=pipe, stdout=pipe, text=True) as process:
        try:
            _read_line(process)
            yield process
        finally:
            process.kill()


def ask(process: subprocess.Popen[str]) -> str:
    """Send an empty line to a process, and wait for the line with its response."""
    print(file=process.stdin, flush=True)
    return _read_line(process)


def result(process: subprocess.Popen[str]) -> str:
    """Close the input of a process, and wait for the line with its result."""
    assert process.stdin is not None
    process.stdin.close()
    return _read_line(process)


def _read_line(process: subprocess.Popen[str]) -> str:
    assert process.stdout is not None
    line: str = process.stdout.readline()
    if not line:
        raise Refused(f"the Go client exited with status {process.wait()}")
    return line
