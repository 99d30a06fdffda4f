"""What `lock` tells its watchdog, in virtual time and without any real process."""

import asyncio
import signal
from types import SimpleNamespace
from unittest.mock import ANY, MagicMock, call

import pytest

from pyetcd.client import LeaseLost
from pyetcd.ctl.v3 import supervision, watchdog
from tests.support.virtual_time import virtual

VARIABLE, PID = "ETCD_LOCK_KEY=job/1", 10


class Supervised:
    """A program whose lease expires at the time 100."""

    async def start(self, monkeypatch, ttl=60, *, in_terminal=False):
        loop, self.system, self.handlers = asyncio.get_running_loop(), MagicMock(), {}
        self.system.Watchdog.return_value.__enter__.return_value = self.system.guard
        self.system.Job.return_value = self.system.job
        self.system.Popen.return_value.pid = PID
        self.exited, self.renewal = loop.create_future(), SimpleNamespace(expires_at=100)
        monkeypatch.setattr(supervision, "_Watchdog", self.system.Watchdog)
        monkeypatch.setattr(supervision, "subprocess", self.system)
        monkeypatch.setattr(supervision, "time", SimpleNamespace(monotonic=lambda: 50))
        monkeypatch.setattr(watchdog, "Job", self.system.Job)
        monkeypatch.setattr(supervision, "exit_of", lambda _: self.exited)
        monkeypatch.setattr(supervision, "is_in_foreground", lambda: in_terminal)
        monkeypatch.setattr(loop, "add_signal_handler", self._add_handler)
        lease = SimpleNamespace(id=1, ttl_seconds=ttl, _renewal=self.renewal)
        lock, forwarded = (
            SimpleNamespace(key="job/1", lease=lease, is_held=False),
            [signal.SIGINT, signal.SIGHUP, signal.SIGTERM],
        )
        self.task = asyncio.create_task(supervision.run_supervised(["job"], {}, lock, forwarded))
        return await self.calls()

    def _add_handler(self, number, handler, *arguments):
        self.handlers[number] = lambda: handler(*arguments)

    async def calls(self):
        """Wait for a moment, and return what has happened since the last call."""
        await asyncio.sleep(0.25)
        calls = [*self.system.method_calls]
        self.system.method_calls.clear()
        return calls


@pytest.mark.parametrize(("ttl", "grace"), [(4, 1), (60, 2)])
@virtual
async def test_watchdog_starts_first_and_learns_of_each_renewal(monkeypatch, ttl, grace):
    program = Supervised()
    assert await program.start(monkeypatch, ttl) == [
        call.Watchdog(VARIABLE, 99.9 - grace, 99.9),
        call.Popen(["job"], start_new_session=True, env=ANY, stdin=ANY, close_fds=False),
        call.guard.tell(PID),
        call.Job(VARIABLE, PID),
    ]
    for expiry in (101, 102):
        program.renewal.expires_at = expiry
        assert await program.calls() == [call.guard.tell(expiry - 0.1 - grace, expiry - 0.1)]
    for number in (signal.SIGINT, signal.SIGTSTP, signal.SIGHUP):
        program.handlers[number]()
    assert await program.calls() == [*map(call.job.signal_session, (signal.SIGINT, signal.SIGHUP))]
    program.exited.set_result(7)
    assert (await program.calls(), await program.task) == (
        [call.guard.tell(), call.guard.wait()],
        7,
    )


@virtual
async def test_loss_kills_the_program_even_if_the_watchdog_is_gone(monkeypatch, capsys):
    await (program := Supervised()).start(monkeypatch)
    program.task.cancel()
    assert await program.calls() == [call.guard.tell(0, 52), call.guard.wait(), call.job.kill()]
    assert program.task.cancelled()
    assert "the lock is lost" in capsys.readouterr().err


@pytest.mark.parametrize("code", [0, -9])
@virtual
async def test_program_that_the_watchdog_has_terminated_never_succeeds(monkeypatch, capsys, code):
    await (program := Supervised()).start(monkeypatch)
    program.system.guard.wait.return_value = watchdog.TERMINATED
    program.exited.set_result(code)
    with pytest.raises(LeaseLost):
        await program.task
    assert "the lock is lost" in capsys.readouterr().err


@virtual
async def test_signals_of_a_shared_terminal_are_not_sent_twice(monkeypatch):
    await (program := Supervised()).start(monkeypatch, in_terminal=True)
    assert signal.SIGTSTP not in program.handlers
    for number in (signal.SIGINT, signal.SIGTERM):
        program.handlers[number]()
    assert await program.calls() == [call.job.signal_all(signal.SIGTERM)]
    program.exited.set_result(0)
    assert await program.task == 0


@virtual
async def test_loss_kills_the_process_tree_on_windows(monkeypatch):
    monkeypatch.setattr(supervision, "sys", SimpleNamespace(platform="win32"))
    await (program := Supervised()).start(monkeypatch)
    program.task.cancel()
    command = ["taskkill", "/f", "/t", "/pid", str(PID)]
    assert await program.calls() == [call.run(command, capture_output=True, check=False)]
    assert program.task.cancelled()
