"""Delays the flushes of a running process with strace, so it works for pyetcd and etcd alike."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

HAS_STRACE: Final = shutil.which("strace") is not None
# A delay that outlasts any measurement
HUNG_SECONDS: Final = 600.0

_FLUSHES: Final = "pwritev2,fdatasync,fsync"


@contextmanager
def delayed_flushes(pid: int, seconds: float) -> Iterator[None]:
    """Delay each flush of a process during the block. Raises OSError if strace cannot attach.

    Tracing also adds some microseconds to all other system calls.
    """
    injection = f"inject={_FLUSHES}:delay_enter={round(seconds * 1000)}ms"
    # Nothing is printed for calls that succeed.
    command = ["strace", "-f", "-Z", "-e", f"trace={_FLUSHES}", "-e", injection, "-p", str(pid)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
        try:
            assert tracer.stderr is not None, "stderr is a pipe"
            if " attached" not in (first_line := tracer.stderr.readline()):
                raise OSError(f"cannot delay the disk: {first_line.strip()}")
            yield
        finally:
            tracer.terminate()
            tracer.communicate()
