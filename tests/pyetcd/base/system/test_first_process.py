"""Commands behave as process 1 as they do elsewhere. `make test-containers` tries all of them."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

AS_PID_1 = ["unshare", "--user", "--map-root-user", "--pid", "--fork", "--kill-child"]
PYTHON = [*AS_PID_1, sys.executable]

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        shutil.which("unshare") is None
        or subprocess.run([*AS_PID_1, "true"], capture_output=True, check=False).returncode != 0,
        reason="namespaces are not permitted here",
    ),
]


def status_after_sigterm(*arguments):
    """Send the signal to process 1 once it has printed a line, as `docker stop` would."""
    with subprocess.Popen([*PYTHON, *arguments], stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline()
            (child,) = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
            os.kill(int(child), signal.SIGTERM)
            return process.wait(30)
        finally:
            process.kill()


def test_sigterm_stops_a_starting_server():
    script = (
        "from pyetcd.base.system.process import end_on_signals; end_on_signals();"
        # Not one long sleep, because the signal can come just before Python calls the kernel.
        "print('ready', flush=True); import time; [time.sleep(0.01) for _ in range(6_000)]"
    )
    assert status_after_sigterm("-c", script) == 128 + signal.SIGTERM


def test_sigterm_stops_a_watch(etcd):
    etcd.client.put("key", "value")
    command = "-m", "pyetcd.ctl", "--endpoints", etcd.url, "watch", "key", "--rev=1"
    assert status_after_sigterm(*command) == 128 + signal.SIGTERM


def test_run_reaps_orphans_and_returns_the_status_of_its_command():
    script = "orphan=$(sleep 0.1 & echo $!); while kill -0 $orphan; do sleep 0.1; done; exit 3"
    command = [*PYTHON, "-m", "pyetcd", "run", "--", "sh", "-c", script]
    assert subprocess.run(command, timeout=60, check=False).returncode == 3
