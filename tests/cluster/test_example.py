"""The examples, run as their docstrings say."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.harness.processes import NO_ANSWER, free_port, request, wait_for
from tests.cluster.local_cluster import three_free_ports

_PROGRAM = Path(__file__).parents[2] / "examples" / "counter.py"
_EMBEDDED = _PROGRAM.with_name("embedded.py")
_DATABASE = _PROGRAM.with_name("database.py")
_NEW_VERSION = _PROGRAM.with_name("new_version.py")


class _Server:
    """One process of an example."""

    def __init__(
        self, directory: Path, server_id: int, ports: list[int | str], *program: str | Path
    ) -> None:
        arguments = [str(server_id), str(directory / f"server{server_id}"), *map(str, ports)]
        self._process = subprocess.Popen(
            [sys.executable, *map(str, program or [_PROGRAM]), *arguments],
            cwd=_PROGRAM.parents[1],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )

    def type(self, line: bytes) -> bytes:
        """Return the answer to a line."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(line + b"\n")
        self._process.stdin.flush()
        return self._process.stdout.readline().rstrip()

    def sum(self) -> bytes:
        """Return the sum as soon as there is a leader."""
        while (answer := self.type(b"0")).startswith(b"error"):
            pass
        return answer

    def end(self) -> int:
        """End the input, and return the exit code."""
        self._process.communicate(timeout=30)
        return self._process.returncode

    def kill(self) -> None:
        self._process.kill()
        self._process.communicate()


@pytest.mark.slow
def test_counter_keeps_its_sum_when_each_server_is_killed(tmp_path: Path) -> None:
    ports = [free_port() for _ in range(3)]
    servers = {number: _Server(tmp_path, number, ports) for number in (1, 2, 3)}
    try:
        assert servers[1].sum() == b"0"
        assert servers[2].type(b"many").startswith(b"error: invalid literal")
        # One of them leads.
        for number, total in ((1, b"1"), (2, b"2"), (3, b"3")):
            servers[number].kill()
            other = servers[number % 3 + 1]
            other.sum()
            assert other.type(b"1") == total
            servers[number] = _Server(tmp_path, number, ports)
            assert servers[number].sum() == total
        # Replace a server.
        port = free_port()
        servers[4] = _Server(tmp_path, 4, ["--join", port])
        assert servers[1].type(b"add 4 http://127.0.0.1:%d" % port) == b"servers: [1, 2, 3, 4]"
        assert servers[1].type(b"remove 3") == b"servers: [1, 2, 4]"
        assert servers[1].type(b"remove x").startswith(b"error: invalid literal")
        assert servers[4].type(b"1") == b"4"
    finally:
        for server in servers.values():
            server.kill()


@pytest.mark.slow
def test_program_can_be_upgraded_while_its_servers_run(tmp_path: Path) -> None:
    ports: list[int | str] = [free_port() for _ in range(3)]

    def start(version: str, server_id: int) -> _Server:
        return _Server(tmp_path, server_id, ports, _NEW_VERSION, version)

    servers = {number: start("1", number) for number in (1, 2, 3)}
    try:
        servers[1].sum()
        for number, total in ((1, b"-5"), (2, b"-10"), (3, b"-15")):
            assert servers[number].type(b"-5") == total
            assert servers[number].type(b"reset").startswith(b"not yet")
            assert servers[number].end() == 0
            servers[number] = start("2", number)
            assert servers[number].sum() == total
        wait_for(lambda: servers[1].type(b"reset") == b"0", 30, "the new version")
        assert servers[2].type(b"-5") == b"0"
        assert servers[2].type(b"7") == b"7"
        # Each server applies the commands of both versions again.
        for number in (1, 2, 3):
            servers[number].kill()
            servers[number] = start("2", number)
            assert servers[number].sum() == b"7"
        servers[3].kill()
        servers[3] = start("1", 3)
        assert servers[3].end() == 1
        assert servers[1].type(b"1") == b"8"
    finally:
        for server in servers.values():
            server.kill()


@pytest.mark.slow
def test_database_keeps_its_rows_while_servers_are_killed_wiped_and_added(tmp_path: Path) -> None:
    ports: list[int | str] = [free_port() for _ in range(3)]
    servers = {number: _Server(tmp_path, number, ports, _DATABASE) for number in (1, 2, 3)}
    count = 0

    def insert(number: int) -> None:
        """Add a row through one server, and check that all have each row once."""
        nonlocal count
        wait_for(lambda: servers[number].type(b"SELECT 1") == b"[(1,)]", 60, "a leader")
        count += 1
        assert servers[number].type(b"INSERT INTO t VALUES (%d)" % count) == b"[]"
        for server in servers.values():
            wait_for(lambda: server.type(b"SELECT 1") == b"[(1,)]", 60, "a leader")  # noqa: B023
            assert server.type(b"SELECT n FROM t").decode() == str([*zip(range(1, count + 1))])

    try:
        wait_for(lambda: servers[1].type(b"CREATE TABLE IF NOT EXISTS t (n)") == b"[]", 60)
        insert(1)
        # The first restart replays the whole log, and the second one starts from a snapshot.
        for backup in (tmp_path / "first", tmp_path / "second"):
            for server in servers.values():
                server.kill()
            for number in servers:
                servers[number] = _Server(tmp_path, number, ports, _DATABASE)
            insert(2)
            for server in servers.values():
                assert server.type(b"backup %b" % bytes(backup)) == b"ok"
        servers.pop(3).kill()
        shutil.rmtree(tmp_path / "server3")
        insert(1)
        assert servers[1].type(b"remove 3") == b"ok"
        servers[4] = _Server(tmp_path, 4, ["--join", ports[2]], _DATABASE)
        wait_for(lambda: servers[1].type(f"add 4 {ports[2]}".encode()) == b"ok", 60, "server 4")
        servers.pop(1).kill()
        insert(4)
    finally:
        for server in servers.values():
            server.kill()


@pytest.mark.slow
def test_embedded_cluster_keeps_its_keys(tmp_path: Path) -> None:
    ports = three_free_ports()
    urls = [f"http://127.0.0.1:{port}/v2/keys/k" for port in ports]

    def run(method: str, url: str) -> bytes:
        """Start the program, send one request, and interrupt the program."""

        def ask() -> bytes | None:
            try:
                answer = request(url, method, form={"value": "v"} if method == "PUT" else None)
            except NO_ANSWER:
                return None
            return answer.body if answer.status < 300 else None

        with subprocess.Popen(
            [sys.executable, str(_EMBEDDED), str(tmp_path), *map(str, ports)],
            cwd=_PROGRAM.parents[1],
        ) as process:
            try:
                return wait_for(ask, 30, "an answer")
            finally:
                process.send_signal(signal.SIGINT)
                assert process.wait(30) == 0

    run("PUT", urls[0])
    assert b'"value":"v"' in run("GET", urls[2])


@pytest.mark.slow
def test_async_and_threaded_example_programs_share_a_counter(tmp_path: Path) -> None:
    ports = dict(zip(("7001", "7002", "7003"), three_free_ports(), strict=True))
    running: dict[int, subprocess.Popen[str]] = {}

    def start(number: int, name: str) -> None:
        text = _PROGRAM.with_name(name).read_text()
        for port, free in ports.items():
            text = text.replace(f":{port}", f":{free}")
        running[number] = subprocess.Popen(
            [sys.executable, "-c", text, str(number)],
            cwd=tmp_path,
            env=os.environ | {"PYTHONPATH": str(_PROGRAM.parents[1])},
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
        )

    def read(number: int) -> int:
        """Return the next sum."""
        output = running[number].stdout
        assert output is not None
        return int(next(line for line in output if not line.startswith("not counted")))

    try:
        for number, name in ((1, "visits.py"), (2, "visits.py"), (3, "visits_threads.py")):
            start(number, name)
        sums = [read(number) for _ in range(2) for number in running]
        assert len(set(sums)) == 6
        for number, name in ((1, "visits.py"), (3, "visits_threads.py")):
            running[number].send_signal(signal.SIGINT)
            running[number].communicate(timeout=10)
            last = read(2)
            start(number, name)
            assert read(number) > last
    finally:
        for process in running.values():
            process.kill()
            process.communicate()
