"""`pyetcd run` gives a command its own server, and behaves like the command."""

import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest

from pyetcd.testing import command

# Writes a key through the variables, and reads it through others.
USE_SERVER = """
url=$ETCD_ENDPOINTS
test "${PYETCDCTL_DIR-unset}" = "" || exit 1
test $url = $ETCD_URL && test $url = $ETCDCTL_ENDPOINTS && test $url = http://$ETCD_HOST:$ETCD_PORT
curl -sSf $url/v2/keys/k -XPUT -d value=v >&2 && curl -sSf http://$ETCD_HOST:$ETCD_PORT/v2/keys/k
exit 7
"""


@pytest.fixture(autouse=True)
def signal_handlers() -> Iterator[None]:
    """Restore the handlers that the command replaces."""
    handlers = {signum: signal.getsignal(signum) for signum in command._FORWARDED}
    yield
    for signum, handler in handlers.items():
        signal.signal(signum, handler)


def pyetcd_run(*arguments: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-m", "pyetcd", "run", *arguments],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        text=True,
    )


@pytest.mark.slow
def test_command_finds_its_server_and_returns_its_status() -> None:
    process = pyetcd_run("--max-txn-ops=5", "--", "sh", "-c", USE_SERVER)
    printed, _ = process.communicate(timeout=30)
    assert '"value":"v"' in printed
    assert process.returncode == 7


@pytest.mark.slow
@pytest.mark.parametrize("signum", [signal.SIGTERM, signal.SIGINT])
def test_command_receives_signals(signum: signal.Signals) -> None:
    program = "trap 'echo trapped; exit 3' TERM INT; echo ready; while true; do sleep 0.01; done"
    process = pyetcd_run("--", "sh", "-c", program)
    assert process.stdout is not None
    assert process.stdout.readline() == "ready\n"
    process.send_signal(signum)
    assert process.communicate(timeout=30) == ("trapped\n", None)
    assert process.returncode == 3


@pytest.mark.slow
def test_status_tells_which_signal_killed_the_command() -> None:
    with pyetcd_run("--", "sh", "-c", "kill -KILL $$") as process:
        assert process.wait(timeout=30) == 128 + signal.SIGKILL


@pytest.mark.parametrize(
    ("arguments", "status", "line"),
    [
        (["npm", "test"], 2, "specify a command after --, such as: pyetcd run -- npm test"),
        (["--"], 2, "specify a command after --, such as: pyetcd run -- npm test"),
        (
            ["--max-txn-ops=x", "--", "true"],
            2,
            'invalid value "x" for flag -max-txn-ops: expected an',
        ),
        (["--", "/no/such"], 127, "there is no command /no/such"),
        (["--", "/"], 126, "cannot run /: Permission denied"),
    ],
)
def test_command_that_cannot_run_is_explained(
    arguments: list[str], status: int, line: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert command.main(arguments) == status
    assert capsys.readouterr().err.startswith(f"pyetcd run: {line}")


def test_help_names_the_variables(capsys: pytest.CaptureFixture[str]) -> None:
    assert command.main(["--help"]) == 0
    assert "ETCD_ENDPOINTS" in capsys.readouterr().out
