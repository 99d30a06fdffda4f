"""Runs `pyetcdctl ui` as a process."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from scripts.harness.processes import IMPORT_PATH


@contextmanager
def running_ui(
    *flags: str, enter: Callable[[Sequence[str]], list[str]] = list, **variables: str
) -> Iterator[str]:
    """Yield the secret URL, and then check that Ctrl-C stops the command without an error.

    `enter` wraps the command line. No browser is opened unless `variables` has `BROWSER`.
    """
    command = [sys.executable, "-m", "pyetcd.ctl", "ui", *flags]
    command += [] if "BROWSER" in variables else ["--no-browser"]
    with subprocess.Popen(
        enter(command),
        env=os.environ | {"PYTHONPATH": IMPORT_PATH, "SUDO_USER": ""} | variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        # A shell makes background jobs, such as a test run, ignore Ctrl-C.
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.default_int_handler),
    ) as process:
        assert process.stdout is not None
        try:
            url = process.stdout.readline().strip()
            assert url, process.communicate()[1]
            yield url
            process.send_signal(signal.SIGINT)
            errors = process.communicate(timeout=20)[1]
            assert (process.returncode, "Traceback" in errors) == (0, False), errors
        finally:
            process.kill()
