"""Jobs that fail or hang leave nothing behind, and work again afterwards."""

import asyncio
import logging
import threading
import weakref
from contextlib import suppress
from pathlib import Path

import pytest

from pyetcd.base.system import side_thread
from pyetcd.base.system.side_thread import BackgroundFile, SideThread, ThreadPool, run_to_end
from tests.support.polling import until

pytestmark = pytest.mark.asyncio


async def test_callers_that_give_up_queue_no_jobs_behind_a_hung_one() -> None:
    thread, responds, calls = SideThread("test"), threading.Event(), []
    for _ in range(5):
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await thread.run(lambda: calls.append(responds.wait()))
    responds.set()
    assert await thread.run(lambda: len(calls)) == 1


async def test_pool_runs_every_job_in_a_limited_number_of_threads() -> None:
    pool, may_end, loop = ThreadPool("pool", 2), threading.Event(), asyncio.get_running_loop()

    def count_threads() -> int:
        return sum(thread.name == "pool" for thread in threading.enumerate())

    for _ in range(2):
        may_end.clear()
        jobs = [loop.run_in_executor(pool, may_end.wait, 30) for _ in range(5)]
        assert count_threads() == 2
        may_end.set()
        assert await asyncio.gather(*jobs) == [True] * 5
        await until(lambda: count_threads() == 0)


async def test_cancellation_hurries_a_job_that_changes_files_and_waits_for_it() -> None:
    has_begun, must_end, ends = threading.Event(), threading.Event(), []

    def job() -> None:
        has_begun.set()
        ends.append(must_end.wait(30))

    task = asyncio.create_task(run_to_end("test", job, must_end.set))
    await until(has_begun.is_set)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert ends == [True]


async def test_data_of_a_failed_job_is_freed_without_the_garbage_collector() -> None:
    held: weakref.WeakSet[threading.Event] = weakref.WeakSet()

    def fail() -> None:
        held.add(data := threading.Event())
        raise OSError(data)

    with suppress(OSError):
        await SideThread("test").run(fail)
    assert not held


async def test_only_the_latest_content_waits_for_a_hung_disk(tmp_path: Path, monkeypatch) -> None:
    file, responds, saved = BackgroundFile(tmp_path / "file", logging.root), threading.Event(), []
    monkeypatch.setattr(
        side_thread, "replace_file", lambda _, data: (saved.append(data), responds.wait())
    )
    for content in (b"first", b"second", b"third"):
        file.save(content)
        await until(lambda: saved)
    responds.set()
    await until(lambda: b"third" in saved)
    assert saved == [b"first", b"third"]


async def test_refused_file_is_saved_later(tmp_path: Path, monkeypatch, caplog) -> None:
    monkeypatch.setattr(side_thread, "RETRY_SECONDS", 0.001)
    path = tmp_path / "file"
    path.mkdir()
    BackgroundFile(path, logging.root).save(b"content")
    await until(lambda: caplog.text)
    path.rmdir()
    await until(path.exists)
    assert (path.read_bytes(), caplog.text.count("cannot write")) == (b"content", 1)
