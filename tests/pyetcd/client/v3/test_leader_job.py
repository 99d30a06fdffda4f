"""`run_as_leader`. The rules that it shares with all locks are in `tests/locks`."""

import asyncio
import gc
import subprocess
import sys
import threading
import time
from functools import partial
from itertools import pairwise
from queue import SimpleQueue

import pytest

from pyetcd.client import AsyncClient, Client, Closed, Put
from scripts.harness.processes import wait_for
from tests.locks.sites import NAME

TTL = 3


class Worker:
    """A simulated program whose job needs `stop_seconds` to stop, or raises `error`."""

    def __init__(self, site, *, stop_seconds=0.0, error=None):
        self.program = site.program(TTL)
        self.client = self.program.client
        self.stop_seconds, self.error = stop_seconds, error
        self.running, self.starts = [], []
        self.do(self._start())
        site.run(0.1)

    def do(self, coroutine):
        return self.program.loop.create_task(coroutine)

    async def _start(self):
        self.job = self.client.run_as_leader(NAME, self._work, ttl_seconds=TTL)

    async def _work(self, leadership):
        self.starts.append(self.program.loop.time())
        if self.error:
            raise self.error
        self.running.append(leadership)
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(self.stop_seconds)
            self.running.remove(leadership)


@pytest.mark.parametrize("closes", [False, True])
def test_job_resigns_as_soon_as_its_function_has_returned(site, closes):
    first, second = Worker(site, stop_seconds=1), Worker(site)
    stopping = first.do(first.client.close() if closes else first.job.stop())
    assert not site.within(0.9, lambda: second.running or stopping.done())
    assert not first.running[0].is_held
    assert site.within(0.2, lambda: second.running and stopping.done())
    second.do(second.job.stop())
    assert not site.within(1.5, lambda: first.running)


def test_closing_the_client_stops_all_its_jobs_together(site):
    worker, stopped = Worker(site), []

    async def work(seconds, _):
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(seconds)
            stopped.append(seconds)

    async def run():
        for seconds in (1, 2):
            worker.client.run_as_leader(f"{seconds}", partial(work, seconds), ttl_seconds=TTL)
        await asyncio.sleep(0.1)
        await worker.client.close()
        return [*stopped]

    closing = worker.do(run())
    assert site.within(2.5, closing.done)
    assert (closing.result(), worker.running) == ([1, 2], [])


def test_job_that_has_never_led_stops_at_the_end_of_its_block(site):
    first, second = Worker(site), Worker(site)

    async def leave():
        async with second.job:
            pass

    leaving = second.do(leave())
    assert site.within(0.2, leaving.done)
    leaving.result()
    assert second.job._task.cancelled()
    first.do(first.job.stop())
    assert not site.within(1.5, lambda: second.starts)


def test_job_that_asyncio_cancels_at_exit_also_waits_for_its_function(site):
    first, second = Worker(site, stop_seconds=1), Worker(site)
    first.job._task.cancel()
    assert not site.within(0.9, lambda: second.running)
    assert site.within(0.2, lambda: second.running)


def test_function_that_does_not_stop_is_given_up_after_the_ttl(site, caplog):
    first, second = Worker(site, stop_seconds=TTL + 1), Worker(site)
    closing = first.do(first.client.close())
    assert not site.within(TTL - 0.1, lambda: second.running)
    assert site.within(0.3, lambda: second.running and closing.done())
    assert "the job job has not stopped within 3 s" in caplog.text
    site.run(1)


def test_job_campaigns_again_after_a_loss_once_its_function_has_returned(site):
    worker = Worker(site, stop_seconds=2)
    (lost,) = worker.running
    worker.do(worker.client.delete(lost.key))
    assert not site.within(2, lambda: worker.running != [lost])
    assert site.within(2, lambda: len(worker.starts) == 2)
    assert worker.running[0].token > lost.token
    worker.stop_seconds = 0


@pytest.mark.parametrize("is_lost_first", [False, True])
def test_stop_waits_for_the_function_even_if_the_leadership_is_lost(site, is_lost_first):
    worker, operator = Worker(site, stop_seconds=2.5), site.program()
    (leadership,) = worker.running
    if is_lost_first:
        worker.program.cut_off()
        assert site.within(TTL + 1, lambda: not leadership.is_held)
    else:
        operator.loop.create_task(operator.client.delete(leadership.key))
    stopping = worker.do(worker.job.stop())
    assert not site.within(2.3, stopping.done)
    assert site.within(0.5, stopping.done)
    assert not worker.running  # A second cancellation would have interrupted its cleanup.


@pytest.mark.asyncio
async def test_coroutine_that_closes_its_own_client_resigns(etcd):
    client = AsyncClient(etcd.url)
    job = client.run_as_leader(NAME, lambda _: client.close(), ttl_seconds=1000)
    await asyncio.wait([job._task])
    async with client:
        assert await client.leader(NAME) is None


def test_job_that_starts_in_an_outage_warns_once_and_runs_afterwards(site, caplog):
    site.hang(15)
    worker = Worker(site)
    assert site.within(17, lambda: worker.running)
    assert caplog.text.count("will campaign again") == 1


def test_failing_function_is_logged_and_the_next_worker_takes_over(site, caplog):
    first, failing, third = Worker(site), Worker(site, error=ValueError("a bug")), Worker(site)
    first.do(first.job.stop())
    assert site.within(0.2, lambda: third.running)
    assert len(failing.starts) == caplog.text.count("ValueError: a bug") == 1


@pytest.mark.slow
def test_pause_grows_while_the_function_fails_and_is_short_again_after_it_has_worked(site):
    worker = Worker(site, error=ValueError())
    site.run(30)
    worker.error = None
    site.run(6)
    worker.error = ValueError()
    worker.do(worker.client.delete(worker.running[0].key))
    site.run(3)
    pauses = [round(later - earlier) for earlier, later in pairwise(worker.starts)]
    assert (pauses[:6], pauses[7:]) == ([1, 2, 4, 8, 10, 10], [1])


# ------------------------------------------------------------------------------------ real threads


@pytest.mark.parametrize("closes", [False, True])
def test_blocking_function_is_told_to_stop_and_can_finish_under_its_condition(etcd, closes):
    started = threading.Event()

    def work(leadership):
        started.set()
        view.wait_lost(leadership)
        time.sleep(0.02)
        view.txn([leadership.condition], [Put("finished", str(leadership.is_held))])

    with Client(etcd.url) as client:
        view = client.namespace("app/")
        job = view.run_as_leader(NAME, work, value="a")
        assert started.wait(30)
        assert etcd.client.leader(f"app/{NAME}").value == b"a"
        (client.close if closes else job.stop)()
        assert [(kv.key, kv.value) for kv in etcd.client.get_prefix("").kvs] == [
            ("app/finished", b"False")
        ]
    job.stop()
    with pytest.raises(Closed):
        client.run_as_leader(NAME, work)


@pytest.mark.parametrize("closes", [False, True])
def test_function_can_stop_its_own_job(etcd, closes):
    ends, has_returned = SimpleQueue(), threading.Event()
    with Client(etcd.url) as client:
        job = client.run_as_leader(
            NAME, lambda _: (ends.get()(), has_returned.set()), ttl_seconds=1000
        )
        ends.put(client.close if closes else job.stop)
        assert has_returned.wait(30)
        wait_for(lambda: etcd.client.leader(NAME) is None, 30, "the resignation")


EXITING = """
import os, sys, threading
from pyetcd.client import Client
from pyetcd.client.v3 import loop_thread
loop_thread._CLOSE_SECONDS = 60  # The machine may be busy.
client, started = Client(sys.argv[1]), threading.Event()
job = client.run_as_leader("job", lambda lock: started.set() or client.wait_lost(lock))
started.wait()
if not os.fork():
    job.stop()
    client.close()
    os._exit(0)
assert os.wait()[1] == 0 and client.leader("job")
"""


@pytest.mark.slow
def test_job_ignores_a_forked_child_and_resigns_quietly_at_exit(etcd):
    command = [sys.executable, "-Wignore::DeprecationWarning", "-c", EXITING, etcd.url]
    result = subprocess.run(command, capture_output=True, timeout=100)
    assert (result.returncode, result.stderr, etcd.client.leader(NAME)) == (0, b"", None)


@pytest.mark.slow
def test_job_keeps_its_client_alive(etcd):
    turns = SimpleQueue()
    with etcd.client.lock(NAME):
        client = Client(etcd.url)
        client.run_as_leader(NAME, turns.put)
        finalizer = client._finalizer
        del client
        gc.collect()
        assert finalizer.alive
    assert turns.get(timeout=30).token
    finalizer.peek()[0].close()


def test_blocking_job_resigns_at_the_end_of_its_block(etcd):
    with Client(etcd.url) as client:
        with client.run_as_leader(NAME, client.wait_lost):
            wait_for(lambda: client.leader(NAME), 30, "the election")
        wait_for(lambda: client.leader(NAME) is None, 30, "the resignation")


def test_exit_in_the_function_does_not_break_the_client(etcd, caplog):
    with Client(etcd.url) as client, client.run_as_leader(NAME, sys.exit):
        wait_for(lambda: "cannot exit the program" in caplog.text, 30, "the error")
        assert client.put("key", "value")


@pytest.mark.asyncio
async def test_wrong_arguments_are_reported_to_the_caller(etcd):
    async def work(_): ...

    def generate(_):
        yield

    async with AsyncClient(etcd.url) as asynchronous:
        for client, right, wrong in (asynchronous, work, print), (etcd.client, print, work):
            for function in wrong, generate, None, work(None):
                with pytest.raises(TypeError, match="the job"):
                    client.run_as_leader(NAME, function)
            with pytest.raises(TypeError, match="not None"):
                client.run_as_leader(None, right)
            with pytest.raises(TypeError):
                client.run_as_leader(NAME, right, value=1)
            with pytest.raises(ValueError, match="ttl_seconds"):
                client.run_as_leader(NAME, right, ttl_seconds=0)
    with pytest.raises(Closed):
        asynchronous.run_as_leader(NAME, work)


def test_job_whose_function_has_failed_before_still_waits_for_it_to_stop(site):
    first = Worker(site, stop_seconds=1, error=ValueError())
    first.error = None
    site.run(TTL + 1)
    second = Worker(site)
    first.do(first.job.stop())
    assert not site.within(0.9, lambda: second.running)
    assert site.within(0.2, lambda: second.running)


def test_function_that_ends_without_a_failure_is_also_repeated_only_after_a_pause(site):
    worker = Worker(site, error=asyncio.CancelledError())
    assert not site.within(0.8, lambda: len(worker.starts) > 1)
    assert site.within(0.4, lambda: len(worker.starts) == 2)
