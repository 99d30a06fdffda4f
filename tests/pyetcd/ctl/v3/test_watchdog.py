"""Whom the watchdog of `lock` signals and when, on a simulated machine."""

import io
import os
from contextlib import nullcontext
from itertools import product
from signal import SIGINT, SIGKILL, SIGTERM
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from pyetcd.ctl.v3 import watchdog

VARIABLE, SESSION = "KEY=job/1", 10


class Process(NamedTuple):
    parent: int = 1
    group: int = 2
    session: int = 2
    variable: str = ""
    started: int = 0
    state: str = "S"
    threads: int = 1


class Machine:
    """Stands in for /proc, `kill`, the clock and stdin. Only SIGKILL makes a process exit."""

    def __init__(self):
        self.processes = {SESSION: Process(1, SESSION, SESSION)}
        self.has_proc, self.now = True, 0.0
        self.signals = []  # (pid, signal, time)
        self.lines = []  # (time, line)
        self.on_signal = lambda pid: None

    def listdir(self, _):
        # The first process exits before its files are read.
        return ["self", "999", *map(str, self.processes)]

    def open(self, path, mode="r", buffering=-1):
        assert mode == "rb"
        if path == 0:
            assert not buffering, "`select` would overlook buffered lines"
            return nullcontext(SimpleNamespace(readline=lambda: self.lines.pop(0)[1]))
        *_, pid, name = path.split("/")
        if int(pid) not in self.processes:
            raise ProcessLookupError
        parent, group, session, variable, started, state, threads = self.processes[int(pid)]
        if name == "environ" and not variable:
            raise PermissionError
        stat = f"{pid} (a) b) {state} {parent} {group} {session} {'0 ' * 13}{threads} 0 {started} 0"
        return io.BytesIO((stat if name == "stat" else f"A=1\0{variable}\0").encode())

    def kill(self, target, number):
        pids = [pid for pid, process in self.processes.items() if target in (pid, -process.group)]
        if not pids:
            raise ProcessLookupError
        for pid in pids if number else ():
            self.on_signal(pid)
            self.signals.append((pid, number, round(self.now, 3)))
            if number == SIGKILL:
                del self.processes[pid]

    def sleep(self, seconds):
        assert seconds > 0
        self.now += seconds

    def select(self, readers, _writers, _errors, seconds):
        assert seconds >= 0
        is_ready = self.lines and self.lines[0][0] <= self.now + seconds
        self.now = self.lines[0][0] if is_ready else self.now + seconds
        return readers if is_ready else [], [], []

    def received(self, number):
        return sorted(pid for pid, sent, _ in self.signals if sent == number)


@pytest.fixture
def machine(monkeypatch):
    fake = Machine()
    path = SimpleNamespace(exists=lambda _: fake.has_proc)
    system = SimpleNamespace(path=path, listdir=fake.listdir, kill=fake.kill, fsencode=os.fsencode)
    clock = SimpleNamespace(monotonic=lambda: fake.now, sleep=fake.sleep)
    for name, value in {"os": system, "time": clock, "select": fake, "open": fake.open}.items():
        monkeypatch.setattr(watchdog, name, value, raising=False)
    return fake


def test_signals_reach_exactly_the_processes_of_the_job(machine):
    variables = "", VARIABLE, f"{VARIABLE}0", f"OLD_{VARIABLE}"
    states = ("S", 1), ("T", 1), ("Z", 2)
    for parent, session, variable, state in product((1, SESSION), (2, SESSION), variables, states):
        machine.signals = []
        machine.processes = {
            2: Process(),
            SESSION: Process(1, SESSION, SESSION),
            11: Process(SESSION, state="Z"),
            20: Process(parent, 20 if session == SESSION else 2, session, variable, 0, *state),
            21: Process(20),
            22: Process(20),
            23: Process(22),
        }
        job = watchdog.Job(VARIABLE, SESSION)
        job.signal_session(SIGINT)
        job.terminate(0)
        belongs = SESSION in (parent, session) or variable == VARIABLE
        expected = [SESSION, 20, 21, 22, 23] if belongs else [SESSION]
        assert machine.received(SIGTERM) == machine.received(SIGKILL) == expected
        assert machine.received(SIGINT) == ([SESSION, 20] if session == SESSION else [SESSION])


@pytest.mark.parametrize("number", [SIGINT, SIGTERM, SIGKILL])
def test_parent_is_signalled_before_its_child_even_with_a_higher_id(machine, number):
    machine.processes[20] = Process(30, 20, SESSION, started=100)
    machine.processes[30] = Process(SESSION, 30, SESSION, started=99)
    job = watchdog.Job(VARIABLE, SESSION)
    job.signal_session(SIGINT)
    job.terminate(0)
    assert [pid for pid, sent, _ in machine.signals if sent == number] == [SESSION, 30, 20]


def test_orphan_is_killed_but_not_a_process_that_reuses_an_id(machine):
    machine.processes |= {20: Process(SESSION), 21: Process(SESSION)}
    job = watchdog.Job(VARIABLE, SESSION)
    job.signal_session(SIGINT)
    machine.processes = {20: Process(), 21: Process(started=1)}
    job.kill()
    assert [*machine.processes] == [21]


def test_neither_forks_nor_a_process_of_another_user_let_the_rest_escape(machine):
    def fork(pid):
        if pid == 8:
            raise PermissionError
        if pid < SESSION + 5:
            machine.processes[pid + 1] = Process(variable=VARIABLE)

    machine.processes[8], machine.on_signal = Process(variable=VARIABLE), fork
    watchdog.Job(VARIABLE, SESSION).kill()
    assert [*machine.processes] == [8]


def test_grace_period_is_skipped_once_all_processes_have_exited(machine, monkeypatch):
    def sleep(seconds):
        machine.processes.clear()
        machine.sleep(seconds)

    monkeypatch.setattr(watchdog.time, "sleep", sleep)
    watchdog.Job(VARIABLE, SESSION).terminate(5)
    assert machine.now < 1


@pytest.mark.parametrize("has_proc", [True, False])
@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ([], {SIGTERM: 3, SIGKILL: 4.01}),
        ([(2, b"5 6\n"), (4.5, b"7 8\n")], {SIGTERM: 7, SIGKILL: 8}),
        ([(3.5, b"5 6\n")], {SIGTERM: 3, SIGKILL: 4.01}),
        ([(1, b"0 2\n")], {SIGTERM: 1, SIGKILL: 2}),
        ([(1, b"")], {SIGKILL: 1}),
        ([(1, b"\n"), (1, b"")], {}),
    ],
    ids=["silence", "renewals", "late renewal", "loss", "command killed", "program exited"],
)
def test_signals_are_sent_at_the_last_times_that_were_reported(machine, has_proc, lines, expected):
    machine.has_proc, machine.lines = has_proc, [(0.5, b"%d\n" % SESSION), *lines]
    assert watchdog.main(VARIABLE, 3, 4.01) == (watchdog.TERMINATED if expected else 0)
    assert machine.signals == [(SESSION, *sent) for sent in expected.items()]
