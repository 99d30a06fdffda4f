"""Injects disk faults into a running process with strace, so it works for pyetcd and etcd alike.

A fault lasts for a `with` block, which raises OSError if strace cannot attach. Tracing also adds
some microseconds to all other system calls.
"""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Final

HAS_STRACE: Final = shutil.which("strace") is not None
# A delay that outlasts any measurement
HUNG_SECONDS: Final = 600.0

_FLUSHES: Final = "pwritev2,fdatasync,fsync"
_WRITES: Final = "write,writev,pwrite64,pwritev,pwritev2,fallocate"


def delayed_flushes(pid: int, seconds: float) -> AbstractContextManager[None]:
    """Delay each flush of a process."""
    return _injected(pid, _FLUSHES, _delay(seconds))


def stalled_disk(pid: int, directory: Path) -> AbstractContextManager[None]:
    """Block each write and flush of the existing files in a directory tree, including log files.

    A new file blocks the process only when it flushes the directory.
    """
    calls = f"{_WRITES},{_FLUSHES},ftruncate"
    return _injected(pid, calls, _delay(HUNG_SECONDS), *_path_filters(directory))


def full_disk(pid: int, directory: Path) -> AbstractContextManager[None]:
    """Fail each write to the existing files in a directory tree, even into preallocated space."""
    return _injected(pid, _WRITES, "error=ENOSPC", *_path_filters(directory))


def _delay(seconds: float) -> str:
    return f"delay_enter={round(seconds * 1000)}ms"


def _path_filters(directory: Path) -> list[str]:
    return [f"--trace-path={path.resolve()}" for path in (directory, *directory.rglob("*"))]


@contextmanager
def _injected(pid: int, calls: str, effect: str, *filters: str) -> Iterator[None]:
    # Neither calls nor signals are printed, because they would fill the pipe.
    command = ["strace", "-f", "--status=none", "--signal=none", "-p", str(pid), *filters]
    command += [f"--trace={calls}", f"--inject={calls}:{effect}"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
        try:
            assert tracer.stderr is not None, "stderr is a pipe"
            if " attached" not in (first_line := tracer.stderr.readline()):
                raise OSError(f"cannot inject a disk fault: {first_line.strip()}")
            yield
        finally:
            tracer.terminate()
            tracer.communicate()
