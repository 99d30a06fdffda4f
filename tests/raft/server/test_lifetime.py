"""A server lives as long as its program, and hands its directory over to the next process."""

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from urllib.request import urlopen

import pytest

import raft
from scripts.harness.processes import free_port, wait_for
from tests.raft.server.applications import Counter

ROOT = Path(__file__).parents[3]
ENVIRONMENT = os.environ | {"PYTHONPATH": str(ROOT)}

OUTLIVING = """
import atexit, sys, threading, raft
from raft.objects import Counter, Objects

class Compared(Objects):
    "Has no digest, so comparisons need their thread."

raft.runtime.driver.CATCH_UP_BYTES = 0
urls = dict(enumerate(sys.argv[1:], 1))
first, second = (
    raft.BlockingServer(raft.Server(
        number, Compared(), str(number), urls[number], founders={1: urls[1]}, timeout_seconds=60
    ))
    for number in urls
)
first.start()
atexit.register(first.stop)

def work():
    threading.main_thread().join()
    Counter(first, "visits").add(1)
    first.run(first.server.save_snapshot("backup"))
    with second:  # It needs the snapshot.
        first.run(first.server.add_server(2, urls[2], votes=False))
        states = second.server._find_run()._states
        second.wait_until(lambda: states._own, timeout=60)
        print(Counter(second, "visits").add(1), second.server.status().snapshot_index > 0)

threading.Thread(target=work).start()
"""


@pytest.mark.slow
@pytest.mark.every_build
def test_server_works_after_the_main_thread_has_returned_and_stops_in_atexit(
    tmp_path: Path,
) -> None:
    urls = [f"http://localhost:{free_port()}" for _ in range(2)]
    command = [sys.executable, "-c", OUTLIVING, *urls]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
    assert "Traceback" not in done.stderr
    assert done.stdout == "2 True\n"
    assert (tmp_path / "backup").exists()


def make(directory: Path, **options: float) -> raft.BlockingServer[int]:
    url = f"http://127.0.0.1:{free_port()}"
    options |= {"heartbeat_seconds": 0.01, "timeout_seconds": 60}
    return raft.BlockingServer(
        raft.Server(1, Counter(), directory, url, founders={1: url}, **options)
    )


@pytest.mark.slow
def test_second_server_fails_unless_the_first_stops_in_time(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with make(tmp_path) as first, ThreadPoolExecutor() as threads:
        with pytest.raises(raft.DirectoryInUse, match=r"in use by another .* within 0.1 s"):
            make(tmp_path, lock_seconds=0.1).start()
        assert first.propose(b"1") == 1
        second = make(tmp_path)
        starting = threads.submit(second.start)
        wait_for(lambda: "waiting for another process" in caplog.text)
        first.stop()
        starting.result()
    try:
        assert second.propose(b"1") == 2
    finally:
        second.stop()


@pytest.mark.slow
def test_server_that_loses_the_race_for_the_directory_keeps_waiting(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    looks: list[object] = []
    with make(tmp_path) as first, ThreadPoolExecutor() as threads:
        monkeypatch.setattr("raft.server.server.is_in_use", looks.append)
        second = make(tmp_path)
        starting = threads.submit(second.start)
        wait_for(lambda: len(looks) > 1 or starting.done())
        first.stop()
        starting.result()
    try:
        assert second.propose(b"1") == 1
    finally:
        second.stop()


WEB = """
import atexit, os, pathlib, time, raft
from examples.database import Database

url = os.environ["URL"]
options = dict(founders={1: url}, lock_seconds=60, timeout_seconds=60)
server = raft.BlockingServer(raft.Server(1, Database(), "server", url, **options))
server.start()
atexit.register(server.stop)
server.propose(b"CREATE TABLE IF NOT EXISTS visits (n)")

def app(environ, start_response):
    if environ["PATH_INFO"] == "/slow":
        pathlib.Path("began").touch()
        while not os.path.exists("finish"):
            time.sleep(0.01)
    [(count,)] = server.propose(b"INSERT INTO visits VALUES (1) RETURNING rowid")
    start_response("200 OK", [])
    return [b"%d" % count]
"""


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="gunicorn needs Unix")
def test_gunicorn_reloads_with_a_request_in_flight(tmp_path: Path) -> None:
    (tmp_path / "web.py").write_text(WEB)
    port, log = free_port(), tmp_path / "log"
    flags = f"--workers=1 --threads=8 --timeout=120 --no-control-socket --bind=127.0.0.1:{port}"

    def get(path: str = "") -> bytes:
        with urlopen(f"http://127.0.0.1:{port}/{path}", timeout=100) as response:
            return response.read()

    with log.open("w") as output, ThreadPoolExecutor() as threads:
        gunicorn = subprocess.Popen(
            [sys.executable, "-m", "gunicorn", *flags.split(), "web:app"],
            cwd=tmp_path,
            env=ENVIRONMENT | {"URL": f"http://127.0.0.1:{free_port()}"},
            stderr=output,
            start_new_session=True,
        )
        try:
            wait_for(lambda: "Listening at" in log.read_text(), 60)
            assert get() == b"1"
            slow = threads.submit(get, "slow")
            wait_for((tmp_path / "began").exists)
            gunicorn.send_signal(signal.SIGHUP)
            wait_for(lambda: "waiting for another process" in log.read_text(), 60)
            (tmp_path / "finish").touch()
            assert [slow.result(), get()] == [b"2", b"3"]
            gunicorn.terminate()
            assert gunicorn.wait(60) == 0
        finally:
            with suppress(ProcessLookupError):
                os.killpg(gunicorn.pid, signal.SIGKILL)
            gunicorn.wait()
    assert "Traceback" not in log.read_text()
