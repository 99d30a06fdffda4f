"""`pyetcd.client.etcd3` behaves like python-etcd3, which runs in an environment of its own."""

import json
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from urllib.request import urlopen

import pytest

from pyetcd.client import etcd3
from pyetcd.testing import Server
from scripts.harness.processes import wait_for
from tests.clients.etcd3.sequences import Generator
from tests.pyetcd.client.v3.servers import SERVERS, command_of

ENVIRONMENT = Path(__file__).parents[3] / "build" / "python-etcd3"
INTERPRETER = Path(__file__).with_name("interpreter.py")
# Without -P, this directory would come first on the path.
ORIGINAL = (ENVIRONMENT / "bin" / "python", "-P", INTERPRETER, "etcd3")
REPLACEMENT = (sys.executable, "-P", INTERPRETER, "pyetcd.client.etcd3")

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        not (ENVIRONMENT / "installed.stamp").exists(), reason="run: make python-etcd3"
    ),
]

# What is too slow or too disruptive for the generated programs
OTHER_CALLS = """\
etcd.status(), etcd.members, etcd.defragment(), type(etcd.hash()).__name__
member = next(etcd.members)
str(member).replace(str(member.id), '').count(repr(member.peer_urls[0]))
etcd.add_member(list(member.peer_urls))
etcd.add_member(['no URL'])
unused = socket.socket(); unused.bind(('127.0.0.1', 0)); port = unused.getsockname()[1]
etcd.update_member(404, [f'http://127.0.0.1:{port}'])
etcd.remove_member(404)
member.update([f'http://127.0.0.1:{port}']), next(etcd.members).peer_urls[0].endswith(str(port))
etcd.create_alarm(), etcd.create_alarm(member.id)
sorted(etcd.list_alarms(alarm_type='no space'), key=lambda alarm: alarm.member_id)
len(list(member.active_alarms))
etcd.put('k', 'v')
etcd.list_alarms(alarm_type='fire')
etcd.disarm_alarm(), etcd.disarm_alarm(), etcd.disarm_alarm(member.id), etcd.list_alarms()
last = etcd.put('k', 'v').header.revision
etcd.watch_once('k', start_revision=last)
str(etcd.watch_prefix_once('k', 60, start_revision=last))[-25:]
etcd.watch_once_response('k', start_revision=last)
etcd.watch_prefix_once_response('k', start_revision=last)
etcd.watch_once('k', timeout=0.01)
etcd.compact(last)
etcd.compact(last)
etcd.compact(last + 1)
next(etcd.watch('k', start_revision=1)[0])
called = queue.Queue(); etcd.add_watch_callback('k', called.put, start_revision=1)
called.get()
etcd.lease(10**11)
etcd.lease(1.5)
etcd.lock('new').refresh()
etcd.get('k', colour='red')
etcd.get_prefix('k', range_end='l')
etcd.get_prefix('k', colour='red')
etcd.transaction([tx.version('k')], [], [])
etcd.transaction([], [tx.put('k', '1'), tx.put('k', '2')], [])
[op.WhichOneof('response') for op in etcd.transaction([], [tx.put('k', ''), tx.delete('l')], [])[1]]
etcd.get_response('k').kvs[0].SerializeToString()
etcd3.client('127.0.0.1', port).get('k')
etcd3.client('127.0.0.1', port, ca_cert='ca.crt', cert_key='client.key')
etcd.timeout, etcd.uses_secure_channel, etcd3.__version__
etcd.close()
etcd.get('k')
""".splitlines()


def start(server: str) -> Server:
    flags = ["--heartbeat-interval=10", "--election-timeout=100"]
    if server == "etcd":
        flags.append("--unsafe-no-fsync")
    return Server(*flags, command=command_of(server))


@contextmanager
def interpreter(command: tuple[object, ...], server: Server) -> Iterator[Callable[[str], object]]:
    """Yield a function that runs a line and returns its outcome."""
    arguments = [*map(str, (*command, server.port))]
    with subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        # Otherwise, a line that never returns would block a thread, and thus pytest's exit.
        watchdog = threading.Timer(100, process.kill)
        watchdog.start()

        def run(line: str) -> object:
            process.stdin.write(f"{line}\n".encode())
            process.stdin.flush()
            return json.loads(process.stdout.readline())

        try:
            yield run
        finally:
            watchdog.cancel()
            process.kill()


@pytest.mark.parametrize("server", SERVERS)
def test_generated_programs_have_the_same_outcomes_with_both_libraries(server: str) -> None:
    lines = [line for seed in range(6) for line in Generator(seed).program(calls=120)]
    lines += OTHER_CALLS

    def outcomes(command: tuple[object, ...]) -> list[object]:
        with start(server) as etcd, interpreter(command, etcd) as run:
            return [*map(run, lines)]

    with ThreadPoolExecutor() as threads:
        original, replacement = threads.map(outcomes, (ORIGINAL, REPLACEMENT))
    for line, expected, actual in zip(lines, original, replacement, strict=True):
        assert actual == expected, line
    raised = sum(isinstance(outcome, dict) and "raises" in outcome for outcome in original)
    # A mistake in the generator would make both libraries fail in the same way.
    assert 0 < raised < len(lines) / 4


def count_watches(url: str) -> int:
    with urlopen(f"{url}/metrics") as response:
        metrics = response.read().decode()
    return int(float(metrics.partition("\netcd_debugging_mvcc_watcher_total ")[2].split()[0]))


@pytest.mark.parametrize("server", SERVERS)
def test_locks_of_both_libraries_exclude_and_wake_each_other(server: str) -> None:
    with (
        start(server) as etcd,
        ThreadPoolExecutor() as threads,
        interpreter(ORIGINAL, etcd) as original,
        etcd3.client(etcd.host, etcd.port) as client,
    ):
        lock = client.lock("jobs")
        original("lock = etcd.lock('jobs')")
        assert original("lock.acquire()") == "True"
        waiting = threads.submit(lock.acquire, 60)
        assert (client.lock("jobs").acquire(0.2), lock.release()) == (False, False)
        assert not waiting.done()
        assert original("lock.release()") == "True"
        assert waiting.result(30)

        assert original("lock.acquire(0.2), lock.release()") == ["tuple", "False", "False"]
        # The original misses a release between its failed attempt and the start of its watch.
        wait_for(lambda: count_watches(etcd.url) == 0, 30, "the earlier watches to be cancelled")
        waiting = threads.submit(original, "lock.acquire(60)")
        wait_for(lambda: count_watches(etcd.url) == 1, 30, "the original's watch")
        assert lock.release()
        assert waiting.result(30) == "True"
        assert not lock.acquire(0)
