"""A new server votes only after it has restored its snapshot, however long that takes."""

import asyncio
import threading
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raft import BlockingServer, ProposalDropped, Server
from raft.server.membership.members import RESTORE_SECONDS, answer_question
from raft.testing import Cluster
from raft.transport.dialing import StepTimeout
from scripts.harness.processes import free_port
from tests.raft.server.applications import Counter
from tests.support.polling import until
from tests.support.virtual_time import virtual


@pytest.mark.slow
def test_writes_continue_while_a_second_server_restores(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raft.runtime.driver.CATCH_UP_BYTES", 0)
    has_begun, may_end = threading.Event(), threading.Event()

    class Slow(Counter):
        def restore(self, chunks: Iterable[bytes]) -> None:
            has_begun.set()
            may_end.wait(60)
            super().restore(chunks)

    urls = {number: f"http://127.0.0.1:{free_port()}" for number in (1, 2)}
    options: dict[str, Any] = {"founders": {1: urls[1]}, "timeout_seconds": 20}
    first, second = (
        BlockingServer(Server(number, Slow(), tmp_path / str(number), url, **options))
        for number, url in urls.items()
    )
    with first, second, ThreadPoolExecutor() as threads:
        first.propose(b"1")
        first.run(first.server.save_snapshot())
        adding = threads.submit(first.run, first.server.add_server(2, urls[2]))
        try:
            assert has_begun.wait(60)
            for total in range(2, 12):
                time.sleep(0.1)
                assert first.propose(b"1") == total
            assert not first.read(first.server.status).servers[2].votes
        finally:
            may_end.set()
        adding.result()
        assert first.read(first.server.status).servers[2].votes


@pytest.mark.slow
@virtual
async def test_server_that_fell_behind_during_its_restore_must_catch_up_again() -> None:
    """The responses imitate a server that needs 15 seconds for each of three snapshots."""
    async with Cluster(Counter, 1) as cluster:
        server = await cluster.leader()
        await cluster.start(2)
        transport = server._find_run().transport
        ask, restores = transport.ask, [15, 15, 15]

        async def restore(*arguments: Any, **options: Any) -> str:
            if not restores or 2 not in server.urls:
                return await ask(*arguments, **options)
            snapshot_index = server.status().commit_index
            for _ in range(restores[-1]):
                await server.propose(b"1")
                await asyncio.sleep(1)
            restores.pop()
            return str(snapshot_index)

        transport.ask = restore
        await server.add_server(2, cluster.url(2))
        assert (restores, server.status().servers[2].votes) == ([], True)


@pytest.mark.parametrize(("is_restoring", "index"), [(True, "0"), (False, "7")])
def test_new_server_reports_only_what_it_has_applied(is_restoring: bool, index: str) -> None:
    hello: Any = SimpleNamespace(text="add_server")
    log = SimpleNamespace(last_index=9)
    core: Any = SimpleNamespace(restoring=is_restoring, applied_index=7, log=log)
    assert answer_question(hello, core) == index


@pytest.mark.slow
@pytest.mark.parametrize("responds_again", [True, False])
@virtual
async def test_add_server_waits_for_a_busy_server_but_not_for_ever(responds_again: bool) -> None:
    async with Cluster(Counter, 1, heartbeat_seconds=1, timeout_seconds=30) as cluster:
        server = await cluster.leader()
        await cluster.start(2)
        transport = server._find_run().transport
        ask = transport.ask

        async def time_out(_id: int, url: str, *_: object) -> str:
            await asyncio.sleep(5)
            raise StepTimeout(url, "peer handshake", 5)

        adding = asyncio.create_task(server.add_server(2, cluster.url(2)))
        await until(lambda: 2 in server.urls)
        cluster.partition([2])
        transport.ask = time_out
        await asyncio.sleep(RESTORE_SECONDS - 1)
        assert not adding.done()
        if responds_again:
            cluster.heal()
            transport.ask = ask
            await adding
        else:
            with pytest.raises(ProposalDropped, match="stopped responding"):
                await adding
        assert server.status().servers[2].votes == responds_again


@pytest.mark.slow
@pytest.mark.parametrize("reconnects", [True, False])
@virtual
async def test_a_late_answer_gives_a_new_server_time_to_reconnect(reconnects: bool) -> None:
    async with Cluster(Counter, 1, timeout_seconds=5) as cluster:
        server = await cluster.leader()
        await cluster.start(2)
        transport = server._find_run().transport
        delays = [9]

        async def answer(*_: object) -> str:
            if delays:
                await asyncio.sleep(delays.pop())
                if reconnects:
                    asyncio.get_running_loop().call_later(1, cluster.heal)
            return str(server.status().commit_index)

        def stall(*_: int) -> None:
            if delays:
                cluster.partition([2])
                transport.ask = answer

        cluster.slow_down_disk(2, 0.05)  # Keep it from catching up before the first question.
        adding = server.add_server(2, cluster.url(2), timeout=60, on_progress=stall)
        if reconnects:
            await adding
        else:
            with pytest.raises(ProposalDropped, match="stopped responding"):
                await adding
        assert not delays
        assert server.status().servers[2].votes == reconnects
