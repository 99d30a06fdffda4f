"""A forked child can use its parent's clients, but not their connections, locks or watches."""

import subprocess
import sys
from pathlib import Path

import pytest

from pyetcd.client.forks import Origin, PerProcess, generation
from pyetcd.testing import Server

PROGRAMS = Path(__file__).with_name("forking.py")

pytestmark = pytest.mark.slow


def run(*arguments: str) -> None:
    # Since Python 3.12, forking a process with threads is deprecated.
    command = [sys.executable, "-P", "-W", "ignore::DeprecationWarning", PROGRAMS, *arguments]
    process = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert (process.returncode, process.stderr) == (0, "")


@pytest.mark.parametrize("program", ["unused_client", "busy_client", "busy_loop"])
def test_blocking_client_works_in_parent_and_child(etcd: Server, program: str) -> None:
    run(program, etcd.url)


@pytest.mark.parametrize("program", ["settings", "settings_with_gevent", "asyncio_settings"])
def test_settings_stay_current_in_a_child(etcd: Server, program: str) -> None:
    if "gevent" in program:
        pytest.importorskip("gevent")
    run(program, etcd.url)


def test_child_has_a_report_of_its_own(etcd: Server) -> None:
    run("reports", etcd.url)


def test_settings_of_a_child_recover_from_a_missing_permission(etcd: Server) -> None:
    etcd.enable_auth("secret")
    run("settings_without_access", etcd.url)


def test_child_leaves_the_event_loop_of_its_parent_alone(etcd: Server) -> None:
    run("stopped_loop", etcd.url)


def test_child_does_not_continue_the_greenlet_of_its_parent(etcd: Server) -> None:
    pytest.importorskip("gevent")
    run("with_gevent", etcd.url)


@pytest.mark.parametrize("program", ["busy_client", "asyncio_clients"])
def test_tls_connections_of_the_parent_survive_the_child(program: str) -> None:
    with Server(tls=True) as server:
        run(program, server.url, server.ca_file)


@pytest.mark.parametrize("sign", ["os.getpid", "pyetcd.client.forks._generation"])
def test_either_sign_of_a_fork_separates_the_child_from_its_parent(monkeypatch, sign: str) -> None:
    """A C program forks without Python's handlers, and a process ID can be reused."""
    origin, values = Origin(), PerProcess(object)
    parents = values.get()
    # Hide the change from background loops, which would otherwise stop for good.
    real = generation()
    monkeypatch.setattr("pyetcd.client.forks.generation", lambda: real)
    with monkeypatch.context() as child:
        child.setattr(sign, (lambda: -1) if sign == "os.getpid" else -1)
        with pytest.raises(RuntimeError, match="was forked"):
            origin.check()
        assert values.peek() is None
        assert values.get() is values.get() is not parents
    assert (origin.is_inherited, values.peek()) == (False, parents)
