"""Random records, and an output that fails at random. The test takes the writer thread's turns."""

import asyncio
import errno
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from pyetcd.audit.classes import Audit
from pyetcd.audit.queues import WAIT_SECONDS, Queues
from pyetcd.base.system import line_queues
from pyetcd.base.system.line_queues import RETRY_SECONDS
from tests.support.virtual_time import virtual

CAPACITY = 400


class Idle(Exception):
    """The writer thread would now wait for work."""


class Log:
    """Queues, and a model of what they must write."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
        self.random, self.now = Random(seed), asyncio.get_running_loop().time
        threading = Mock()
        threading.Lock().acquire.side_effect = Idle
        monkeypatch.setattr(line_queues, "threading", threading)
        monkeypatch.setattr(line_queues, "time", SimpleNamespace(monotonic=self.now))
        monkeypatch.setattr(line_queues, "QUEUE_BYTES", CAPACITY)
        monkeypatch.setattr(line_queues, "_BATCH_LINES", 3)
        self.queues = Queues(
            lambda kind: SimpleNamespace(write=partial(self._write, kind), close=lambda: None),
            lambda _, records: f"dropped {records}",
        )
        self._thread: Callable[[], None] = threading.Thread.call_args.kwargs["target"]
        self.failure_rate = 0.0
        self.unwritten: dict[Audit, list[str]] = {kind: [] for kind in Audit}
        self.dropped: Counter[Audit] = Counter()
        self.reported: Counter[Audit] = Counter()

    def add(self, kind: Audit, lines: list[str], then: Callable[[], object] | None = None) -> bool:
        for line in lines:
            if len("".join(self.unwritten[kind]) + line) <= CAPACITY:
                self.unwritten[kind].append(line)
            else:
                self.dropped[kind] += 1
        return self.queues.add(kind, lines, then)

    def add_some(self, kind: Audit) -> None:
        sizes = self.random.choices((4, 10, 60), k=self.random.randint(1, 4))
        self.add(kind, [self.random.randbytes(size).hex() for size in sizes])

    def run_thread(self) -> None:
        with suppress(Idle):
            self._thread()

    def _write(self, kind: Audit, lines: list[str]) -> int:
        if self.failure_rate and self.random.random() < 0.2:
            self.add_some(kind)  # The event loop continues during a write.
        if self.random.random() < self.failure_rate:
            raise OSError(errno.ENOSPC, "No space")
        count = self.random.randint(1, len(lines))
        for line in lines[:count]:
            if line.startswith("dropped"):
                self.reported[kind] += int(line.split()[1])
            else:
                assert line == self.unwritten[kind].pop(0)
        return count


@pytest.mark.parametrize("seed", range(5))
@virtual
async def test_record_is_written_once_and_in_order_unless_its_own_class_overflows(
    monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    log = Log(monkeypatch, seed)
    for _ in range(8):
        log.failure_rate = log.random.choice((0.1, 0.5, 1))
        for kind in log.random.choices([*Audit, *[Audit.DENIALS] * 5], k=20):
            log.add_some(kind)
            await asyncio.sleep(log.random.choice((0, 0, RETRY_SECONDS / 2)))
            log.run_thread()
        log.failure_rate = 0
        await asyncio.sleep(2 * RETRY_SECONDS)
        log.run_thread()
        assert not any(log.unwritten.values())
        assert Counter(log.queues.dropped) == log.reported == log.dropped
        assert not log.queues.problem
    assert log.dropped


@pytest.mark.parametrize("seed", range(5))
@virtual
async def test_change_waits_for_its_record_unless_the_output_is_slow(
    monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    log, started_at, timed_out_at = Log(monkeypatch, seed), {}, set()

    def proceed(kind: Audit, line: str) -> None:
        waited = log.now() - started_at.pop(line)
        assert waited < WAIT_SECONDS * 1.01
        if waited > WAIT_SECONDS * 0.99:
            timed_out_at.add(log.now())
        # Once the oldest change has waited in vain, the others proceed with it.
        assert line not in log.unwritten[kind] or log.now() in timed_out_at

    for number in range(100):
        kind, line = log.random.choice([*Audit]), str(number)
        started_at[line] = log.now()
        assert log.add(kind, [line], partial(proceed, kind, line))
        await asyncio.sleep(log.random.choice((0, 0.11, 0.37)) * WAIT_SECONDS)
        if log.random.random() < 0.5:
            log.run_thread()
    log.run_thread()
    await asyncio.sleep(WAIT_SECONDS / 1000)
    assert not started_at
