"""`run_every`. Its election and its shutdown are those of `test_leader_job.py`."""

import asyncio
import json
import math
import subprocess
import sys
import threading
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from queue import SimpleQueue
from types import SimpleNamespace

import pytest

from pyetcd.client import AsyncClient, Client, Delete, Unavailable
from pyetcd.client.v3 import schedule
from pyetcd.client.v3.wire import Txn
from pyetcd.testing import Server
from scripts.harness.processes import wait_for
from tests.locks.sites import NAME
from tests.pyetcd.client.v3.servers import SERVERS, command_of

KEY = f"{NAME}.last-run"
TTL = 3


class Workers:
    """Simulated programs with the same job, which takes `work_seconds` and then raises `error`."""

    def __init__(self, site):
        self.site, self.starts, self.runners = site, [], []
        self.work_seconds, self.error = 0.0, None
        self.operator = site.program()

    def add(self, interval):
        program = self.site.program(TTL)

        async def work(_):
            self.starts.append(program.loop.time())
            self.runners.append(program)
            await asyncio.sleep(self.work_seconds)
            if self.error:
                raise self.error

        async def start():
            program.client.run_every(NAME, interval, work, ttl_seconds=TTL)

        program.loop.create_task(start())
        self.site.run(0.1)
        return program

    def stop(self, program):
        program.loop.create_task(program.client.close())

    def call(self, method, *args, **options):
        request = getattr(self.operator.client, method)(*args, **options)
        task = self.operator.loop.create_task(request)
        assert self.site.within(1, task.done)
        return task.result()

    def check_gaps(self, count, least, most):
        gaps = [later - earlier for earlier, later in pairwise(self.starts)]
        assert [least <= gap <= most for gap in gaps] == [True] * count, gaps


@pytest.fixture
def workers(site):
    return Workers(site)


@pytest.mark.parametrize("error", [None, ValueError("a bug"), Unavailable([])])
@pytest.mark.parametrize("interval", [0.5, 2.5])
def test_lone_worker_keeps_its_schedule_whether_or_not_it_fails(
    site, workers, caplog, error, interval
):
    workers.error = error
    workers.add(interval)
    site.run(2.4 * interval)
    workers.check_gaps(2, interval, interval + 0.1)
    assert caplog.text.count("the job job has failed") == (3 if error else 0)


def test_job_moves_to_another_worker_only_after_a_failed_run(site, workers):
    first, second = workers.add(2.5), workers.add(2.5)
    for count, error in enumerate([ValueError(), None, Unavailable([]), None], start=2):
        workers.error = error
        assert site.within(5, lambda count=count: len(workers.starts) == count)
    assert workers.runners == [first, first, second, second, first]
    workers.check_gaps(4, 2.5, 4.5)


def test_failed_run_does_not_put_its_worker_behind_a_foreign_key(site, workers):
    workers.add(1)
    lease = workers.call("lease_grant", 100)
    workers.call("put", f"{NAME}/instances/1", "", lease=lease)
    workers.add(1)
    workers.error = ValueError()
    site.run(3)
    workers.check_gaps(3, 1, 1.1)


def test_runs_that_overrun_neither_overlap_nor_are_made_up_for(site, workers):
    workers.work_seconds = 3.5
    workers.add(1), workers.add(1)
    workers.work_seconds = 0
    site.run(5)
    assert [round(start - workers.starts[0], 1) for start in workers.starts] == [0, 3.5, 4.5]


def test_run_that_kills_its_worker_is_not_repeated(site, workers):
    workers.work_seconds = 100
    first, _ = workers.add(7), workers.add(7)
    first.crash()
    site.run(9)
    workers.check_gaps(1, 7, 9)


@pytest.mark.slow
@pytest.mark.parametrize("lifetime", [0.7, 4.3, 25])
def test_schedule_survives_deployments_and_wrong_clocks(site, workers, monkeypatch, lifetime):
    for number in range(math.ceil(49 / lifetime)):
        wrong = datetime(2030 + (-1) ** number * 20, 1, 1, tzinfo=UTC)
        monkeypatch.setattr(schedule, "datetime", SimpleNamespace(now=lambda _, at=wrong: at))
        worker = workers.add(20)
        site.run(lifetime - 0.1)
        workers.stop(worker)
    workers.check_gaps(2, 20, 22)


@pytest.mark.parametrize(("old", "new"), [(1000, 5), (3, 6)])
def test_new_interval_counts_from_the_last_start(site, workers, old, new):
    first, second = workers.add(old), workers.add(new)
    workers.stop(first)
    site.run(1)
    workers.stop(second)
    site.run(3.5)
    workers.add(new)
    site.run(4)
    workers.check_gaps(1, new, new + 3)


@pytest.mark.slow
def test_job_that_became_due_in_an_outage_runs_once_afterwards(site, workers):
    workers.add(10)
    site.hang(35)
    site.run(43)
    workers.check_gaps(1, 34, 41)


@pytest.mark.parametrize("fault", ["refused", "lost", "overtaken", "slow"])
def test_claim_with_a_fault_leads_to_exactly_one_run(site, workers, monkeypatch, fault):
    execute, late = schedule.execute, []

    async def disturbed(gateway, txn):
        async def send_later():
            await asyncio.sleep(0.5)
            await execute(gateway, txn)

        if fault == "slow":
            result = await execute(gateway, txn)
            await asyncio.sleep(2)
            return result
        monkeypatch.setattr(schedule, "execute", execute)
        if fault == "lost":
            await execute(gateway, txn)
        elif fault == "overtaken":
            late.append(asyncio.gather(send_later(), return_exceptions=True))
        raise Unavailable([], maybe_done=True)

    monkeypatch.setattr(schedule, "execute", disturbed)
    first = workers.add(6)
    assert site.within(5.5 if fault == "slow" else 1.5, lambda: workers.starts)
    monkeypatch.setattr(schedule, "execute", execute)
    workers.stop(first)
    workers.add(6)
    site.run(10)
    workers.check_gaps(1, 6, 11 if fault == "slow" else 8)


def test_worker_that_stops_during_its_claim_leaves_the_run_to_the_next(site, workers, monkeypatch):
    execute = schedule.execute

    async def hang(gateway, txn):
        monkeypatch.setattr(schedule, "execute", execute)
        await execute(gateway, txn)
        await asyncio.Event().wait()

    monkeypatch.setattr(schedule, "execute", hang)
    first, _ = workers.add(1000), workers.add(1000)
    assert workers.call("get", KEY)
    assert not workers.starts
    workers.stop(first)
    site.run(1)
    assert len(workers.starts) == 1


def test_leader_that_has_not_noticed_its_loss_cannot_claim_a_run(site, workers, monkeypatch):
    execute, results = schedule.execute, []

    async def after_a_loss(gateway, txn):
        monkeypatch.setattr(schedule, "execute", execute)
        await execute(gateway, Txn([], [Delete(f"{NAME}/", prefix=True)]))
        results.append(await execute(gateway, txn))
        return results[0]

    monkeypatch.setattr(schedule, "execute", after_a_loss)
    workers.add(1000)
    assert site.within(1, lambda: results)
    assert not results[0].succeeded


def test_restarted_lease_delays_the_job_by_at_most_one_checkpoint(site, workers, monkeypatch):
    monkeypatch.setattr(schedule, "_CHECKPOINT_SECONDS", 3)
    first = workers.add(12)
    site.run(8)
    workers.stop(first)
    site.run(0.1)
    (lease,) = workers.call("lease_list")
    workers.call("lease_renew", lease)  # as etcd does when it elects a leader
    workers.add(12)
    site.run(8)
    workers.check_gaps(1, 12, 16)


@pytest.mark.parametrize("value", ["", "[]", '{"interval_seconds": NaN}'])
def test_key_that_was_written_by_hand_counts_as_a_run(site, workers, value):
    workers.call("put", KEY, value)
    workers.add(2)
    assert not site.within(1.8, lambda: workers.starts)
    assert site.within(0.4, lambda: workers.starts)


def test_lease_of_a_key_that_was_written_by_hand_is_not_revoked(site, workers):
    lease = workers.call("lease_grant", 100)
    for key in KEY, "other":
        workers.call("put", key, "", lease=lease)
    workers.add(4)
    site.run(1)
    assert workers.call("get", KEY).lease != lease
    assert workers.call("get", "other") is not None


@pytest.mark.parametrize("value", ["", '{"interval_seconds": 4}'])
def test_record_without_a_lease_keeps_the_schedule_through_deployments(site, workers, value):
    workers.call("put", KEY, value)
    began_at = workers.operator.loop.time()
    for _ in range(5):
        worker = workers.add(4)
        site.run(1.2)
        workers.stop(worker)
    assert [4 <= start - began_at <= 6.5 for start in workers.starts] == [True]


# ------------------------------------------------------------------------------------ real threads


@pytest.mark.slow
@pytest.mark.parametrize(("method", "arguments"), [("run_every", [0.01]), ("run_as_leader", [])])
def test_each_run_has_a_new_thread_that_then_exits(etcd, method, arguments):
    threads = SimpleQueue()
    start = getattr(etcd.client, method)
    with start(NAME, *arguments, lambda _: threads.put(threading.current_thread())):
        first = threads.get(timeout=30)
        assert threads.get(timeout=30) is not first
        wait_for(lambda: not first.is_alive(), 30, "the first thread to exit")


@pytest.mark.slow
def test_run_closes_its_django_connection_even_if_it_fails(etcd, tmp_path):
    code = f"""if True:
        import queue
        from django.conf import settings
        from django.db import connections
        from pyetcd.client import Client

        def job(_):
            if not settings.configured:
                return used.put(None)
            connections["default"].connect()
            used.put(connections["default"])
            raise ValueError("a bug")

        used, database = queue.SimpleQueue(), dict(ENGINE="django.db.backends.sqlite3", NAME="db")
        with Client("{etcd.url}").run_every("job", 0.01, job):
            used.get(), used.get()
            settings.configure(DATABASES=dict(default=database))
            first = next(filter(None, iter(used.get, 0)))
            used.get()
            assert first.connection is None
    """
    ran = subprocess.run([sys.executable, "-c", code], cwd=tmp_path, capture_output=True, text=True)
    assert (ran.returncode, "ImproperlyConfigured" in ran.stderr) == (0, False), ran.stderr


@pytest.mark.slow
@pytest.mark.parametrize("kind", SERVERS)
def test_job_needs_only_its_prefix_and_runs_again_when_its_key_is_deleted(kind, caplog):
    runs = SimpleQueue()
    with Server(command=command_of(kind)) as server:
        server.enable_auth("secret")
        root = server.client
        root.user_add("app", "password")
        root.role_add("app")
        root.role_grant_permission("app", "readwrite", f"app/{NAME}/", prefix=True)
        root.user_grant_role("app", "app")
        with Client(server.url, username="app", password="password", timeout_seconds=30) as client:
            with client.namespace("app/").run_every(NAME, 86400, runs.put):
                wait_for(lambda: f"cannot use the key {KEY}" in caplog.text, 30, "the error")
                root.role_grant_permission("app", "readwrite", f"app/{KEY}")
                assert runs.get(timeout=30).token
                root.delete(f"app/{KEY}")
                assert runs.get(timeout=30).token
            with client.namespace("app/").run_every(NAME, 3600, runs.put):
                wait_for(lambda: b": 3600" in root.get_value(f"app/{KEY}"), 30, "the new interval")
        lease = root.lease_time_to_live(root.get(f"app/{KEY}").lease)
        assert 3500 < lease.remaining_seconds <= 3602
        assert runs.empty()


@pytest.mark.slow
def test_advancing_the_fixture_runs_the_job_again(etcd):
    runs = SimpleQueue()
    with etcd.client.run_every(NAME, 3600, runs.put):
        runs.get(timeout=30)
        first = json.loads(etcd.client.get_value(KEY))
        etcd.advance(3600)
        runs.get(timeout=30)
        assert json.loads(etcd.client.get_value(KEY))["id"] != first["id"]


def test_blocking_job_stops_at_once_between_its_runs(etcd, caplog):
    runs = SimpleQueue()
    with Client(etcd.url) as client, client.run_every(NAME, 3600, runs.put, ttl_seconds=1000):
        runs.get(timeout=30)
        assert client.leader(NAME) is not None
    assert etcd.client.leader(NAME) is None
    assert "the job" not in caplog.text


@pytest.mark.asyncio
async def test_wrong_arguments_are_reported_to_the_caller(etcd):
    async def work(_): ...

    async with AsyncClient(etcd.url) as asynchronous:
        for client, right, wrong in (asynchronous, work, print), (etcd.client, print, work):
            for function in wrong, None, lambda: None:
                with pytest.raises(TypeError, match="the job"):
                    client.run_every(NAME, 60, function)
            for interval in 0, -1, math.inf, math.nan, "60", None, timedelta(hours=1):
                with pytest.raises((TypeError, ValueError), match="interval_seconds"):
                    client.run_every(NAME, interval, right)
