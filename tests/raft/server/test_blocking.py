"""`raft.BlockingServer`: calls of any thread, without asyncio."""

import asyncio
import os
import subprocess
import sys
import threading
import time
from collections.abc import Awaitable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

import raft
from raft.testing import Cluster
from scripts.harness.processes import free_port
from tests.raft.server.applications import Counter
from tests.support.virtual_time import virtual


def make(directory: Path) -> raft.BlockingServer[int]:
    url = f"http://127.0.0.1:{free_port()}"
    return raft.BlockingServer(
        raft.Server(1, Counter(), directory, url, founders={1: url}, heartbeat_seconds=0.01)
    )


def test_threads_share_one_server(tmp_path: Path) -> None:
    with make(tmp_path) as server, ThreadPoolExecutor(8) as threads:
        results = list(threads.map(server.propose, [b"1"] * 20))
        assert sorted(results) == list(range(1, 21))
        assert server.read(lambda: server.server.application.total) == 20
        with pytest.raises(raft.InvalidRequest, match="is already running"):
            server.start()
        with pytest.raises(raft.InvalidRequest, match="only `async` methods"):
            server.run(server.server.status())  # type: ignore[arg-type]
    with pytest.raises(raft.Stopped, match="use `with`"):
        server.propose(b"1")
    with server:
        assert server.propose(b"1") == 21


def test_pending_call_fails_when_another_thread_stops_the_server(tmp_path: Path) -> None:
    begun = threading.Semaphore(0)

    async def announce(call: Awaitable[None]) -> None:
        begun.release()
        return await call

    with make(tmp_path) as server, ThreadPoolExecutor(2) as threads:
        closed = threads.submit(server.run, announce(server.server.wait_closed()))
        sleeping = threads.submit(server.run, announce(asyncio.sleep(1000)))
        for _ in range(2):
            assert begun.acquire(timeout=30)
        assert server.propose(b"1") == 1
        server.stop()
        assert closed.result() is None
        with pytest.raises(raft.Stopped, match="was stopped"):
            sleeping.result()


def test_failed_start_raises_its_error(tmp_path: Path) -> None:
    with make(tmp_path) as server:
        other = raft.Server(1, Counter(), tmp_path, "http://127.0.0.1:1", lock_seconds=0)
        with pytest.raises(raft.DirectoryInUse):
            raft.BlockingServer(other).start()
        assert server.propose(b"1") == 1


def test_interrupted_start_stops_the_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    interrupted, stopped = threading.Event(), threading.Event()

    class Interrupted(Future[object]):
        def result(self, timeout: float | None = None) -> object:
            raise KeyboardInterrupt

    server = make(tmp_path)
    monkeypatch.setattr("raft.server.blocking.Future", Interrupted)
    monkeypatch.setattr(raft.Server, "start", AsyncMock(side_effect=lambda: interrupted.wait(30)))
    monkeypatch.setattr(raft.Server, "stop", AsyncMock(side_effect=stopped.set))
    with pytest.raises(KeyboardInterrupt):
        server.start()
    interrupted.set()
    assert stopped.wait(30)


def test_event_loop_is_never_blocked(tmp_path: Path) -> None:
    async def use(server: raft.BlockingServer[int]) -> int:
        with pytest.raises(raft.InvalidRequest, match=r"call .* through asyncio\.to_thread"):
            server.propose(b"1")
        return await asyncio.to_thread(server.propose, b"1")

    with make(tmp_path) as server:
        assert asyncio.run(use(server)) == 1


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_forked_process_gets_an_error(tmp_path: Path) -> None:
    with make(tmp_path) as server:
        reader, writer = os.pipe()
        if (child := os.fork()) == 0:
            try:
                server.propose(b"1")
            except raft.Stopped as error:
                os.write(writer, str(error).encode())
            finally:
                server.stop()
                os._exit(0)
        os.waitpid(child, 0)
        assert b"Start it after the fork" in os.read(reader, 1000)
        os.close(reader)
        os.close(writer)
        assert server.propose(b"1") == 1


PROGRAM = """
import sys, raft
from tests.raft.server.applications import Counter
url = sys.argv[2]
server = raft.BlockingServer(raft.Server(1, Counter(), sys.argv[1], url, founders={1: url}))
server.start()
print(server.propose(b"1"))
"""


@pytest.mark.slow
def test_program_that_does_not_stop_the_server_still_exits(tmp_path: Path) -> None:
    url = f"http://127.0.0.1:{free_port()}"
    for expected in ("1\n", "2\n"):
        command = [sys.executable, "-c", PROGRAM, str(tmp_path), url]
        done = subprocess.run(command, capture_output=True, text=True, timeout=30)
        assert (done.stdout, done.stderr, done.returncode) == (expected, "", 0)


@pytest.mark.slow
def test_monkey_patched_threads_are_reported(tmp_path: Path) -> None:
    program = f"from gevent import monkey\nmonkey.patch_all()\n{PROGRAM}"
    command = [sys.executable, "-c", program, str(tmp_path), f"http://127.0.0.1:{free_port()}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30)
    assert "InvalidRequest: gevent or eventlet has replaced the threads" in done.stderr


@virtual
async def test_synchronous_function_runs_in_virtual_time() -> None:
    def count(server: raft.BlockingServer[int]) -> int:
        assert threading.current_thread() is not threading.main_thread()
        for _ in range(5):
            server.propose(b"1")
        return server.propose(b"0")

    async with Cluster(Counter) as cluster:
        leader = await cluster.leader()
        cluster.crash(leader.server_id, lose_power=True)
        other = next(iter(cluster.servers))
        assert await cluster.call_in_thread(other, count) == 5
        with pytest.raises(raft.InvalidRequest):
            await cluster.call_in_thread(
                other, lambda blocking: blocking.run(blocking.server.remove_server(9))
            )


def test_leader_thread_works_until_it_is_cancelled_or_the_server_stops(tmp_path: Path) -> None:
    returned = threading.Semaphore(0)

    def work(must_stop: threading.Event) -> None:
        try:
            server.propose(b"1")
            must_stop.wait()
            time.sleep(0.02)
        finally:
            returned.release()

    with make(tmp_path) as server:
        with pytest.raises(raft.InvalidRequest, match="ordinary function"):
            server.run_as_leader(asyncio.sleep)
        first, _ = server.run_as_leader(work), server.run_as_leader(work)
        server.wait_until(lambda: server.server.application.total == 2, timeout=30)
        first.cancel()
        assert returned.acquire(timeout=30)
        assert not returned.acquire(blocking=False)
    assert returned.acquire(blocking=False)
