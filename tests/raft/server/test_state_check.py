"""All servers compare their whole states, whatever `apply` returns."""

import asyncio
import itertools
import json
import logging
import pickle
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import pytest

from raft import Frozen, InvalidRequest, RaftError, Server, Stopped
from raft.testing import Cluster
from tests.raft.server.applications import Counter
from tests.support.virtual_time import virtual

# Virtual time passes faster with fewer heartbeats.
CALM: dict[str, Any] = {"heartbeat_seconds": 1, "timeout_seconds": 60}
DIFFER = "the states of the servers differ."


class Store:
    """Has no results."""

    def __init__(self) -> None:
        self.values: list[str] = []

    def apply(self, command: bytes) -> None:
        self.values.append(command.decode())

    def capture(self) -> Iterable[bytes]:
        return (json.dumps([value]).encode() for value in self.values)

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.values = [json.loads(chunk)[0] for chunk in chunks]


class Upper(Store):
    def apply(self, command: bytes) -> None:
        super().apply(command.upper())


async def add_reader(cluster: Cluster[Any], program: Callable[[], Any]) -> None:
    await cluster.start(4, program)
    await cluster.servers[1].add_server(4, cluster.url(4), votes=False)


async def stop_all(cluster: Cluster[Any]) -> None:
    """Stop the servers, because `Cluster` fails the test if running ones differ."""
    for server_id in list(cluster.servers):
        await cluster.stop(server_id)


def problems(caplog: pytest.LogCaptureFixture) -> list[str]:
    records = [record for record in caplog.records if record.name.endswith("_check")]
    return [record.getMessage() for record in records if record.levelno >= logging.WARNING]


@pytest.mark.slow
@pytest.mark.parametrize(("changed", "stops"), [(3, False), (3, True), (4, True)])
@virtual
async def test_divergence_is_detected_without_command_results(
    changed: int, stops: bool, caplog: pytest.LogCaptureFixture
) -> None:
    async with Cluster(Store, stop_on_divergence=stops, **CALM) as cluster:
        await add_reader(cluster, Store)
        await cluster.stop(changed)
        wrong = await cluster.start(changed, Upper)
        await wrong.read_barrier()
        await asyncio.sleep(5)
        assert not cluster.servers[1].status().states_differ
        await cluster.servers[1].propose(b"abc")
        await asyncio.sleep(11)
        assert caplog.text.count(DIFFER) == 4
        assert cluster.servers[1].status().states_differ
        if stops:
            with pytest.raises(RaftError, match="differs from the majority's"):
                await wrong.wait_closed()
        else:
            assert f"server {changed} is the one whose state differs" in caplog.text
            await wrong.propose(b"still runs")
        await cluster.stop(changed)
        await cluster.servers[1].read_barrier()
        for _ in range(2):
            await cluster.servers[1].propose(b"1")
            await asyncio.sleep(11)
        assert not cluster.servers[1].status().states_differ


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_non_voter_stops_if_its_results_also_differ() -> None:
    class Doubled(Counter):
        def apply(self, command: bytes) -> int:
            return super().apply(b"%d" % (2 * int(command)))

    async with Cluster(Counter) as cluster:
        await add_reader(cluster, Doubled)
        await cluster.servers[1].propose(b"1")
        with pytest.raises(RaftError, match="differs from the majority's"):
            await asyncio.wait_for(cluster.servers[4].wait_closed(), 12)
        await cluster.stop(4)


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_non_voters_cannot_outvote_a_voter() -> None:
    async with Cluster(Store, 1, stop_on_divergence=True, **CALM) as cluster:
        voter = cluster.servers[1]
        for server_id in (2, 3):
            await cluster.start(server_id, Upper)
            await voter.add_server(server_id, cluster.url(server_id), votes=False)
        await voter.propose(b"abc")
        for server_id in (2, 3):
            with pytest.raises(RaftError, match="differs from the majority's"):
                await asyncio.wait_for(cluster.servers[server_id].wait_closed(), 12)
        await voter.propose(b"still runs")
        await stop_all(cluster)


@pytest.mark.slow
@virtual
async def test_reads_fail_when_a_diverged_server_stops() -> None:
    async def keep_reading() -> None:
        while True:
            await cluster.servers[2].read_barrier()

    async with Cluster(Store, stop_on_divergence=True, **CALM) as cluster:
        await cluster.leader()
        await asyncio.sleep(5)
        cluster.applications[2].values.append("changed by the program")
        await cluster.servers[1].propose(b"abc")
        readers = asyncio.gather(*(keep_reading() for _ in range(4)), return_exceptions=True)
        assert {type(error) for error in await asyncio.wait_for(readers, 70)} == {Stopped}
        await stop_all(cluster)


@pytest.mark.slow
@virtual
async def test_state_change_outside_a_command_is_detected() -> None:
    async with Cluster(Store, **CALM) as cluster:
        await cluster.leader()
        await asyncio.sleep(5)
        cluster.applications[2].values.append("changed by the program")
        await asyncio.sleep(61)
        assert cluster.servers[1].status().states_differ
        await stop_all(cluster)


@pytest.mark.slow
@virtual
async def test_restart_of_all_servers_with_a_changed_program_is_reported(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with Cluster(Store, stop_on_divergence=True, **CALM) as cluster:
        await cluster.servers[1].propose(b"abc")
        await asyncio.sleep(12)
        for program, count in ((Store, 0), (Upper, 3)):
            await stop_all(cluster)
            for server_id in (1, 2, 3):
                await cluster.start(server_id, program)
            await cluster.servers[1].propose(b"1")
            await asyncio.sleep(12)
            assert caplog.text.count("differs from the one it had before the restart") == count


def serialized(capture: Callable[[list[int], int], bytes]) -> Callable[[], Any]:
    """Return a program whose set has another order on the third server, also in its results."""
    numbers = itertools.count(1)

    class Members(Store):
        def __init__(self) -> None:
            super().__init__()
            self.order = [8, 0] if next(numbers) == 3 else [0, 8]

        def apply(self, command: bytes) -> Any:
            return self.order

        def capture(self) -> list[bytes]:
            return [capture(self.order, self.order[0])]

    return Members


@pytest.mark.sampled
@pytest.mark.parametrize(
    "capture",
    [
        lambda order, _: json.dumps(order).encode(),
        lambda order, _: json.dumps([",".join(map(str, order))]).encode(),
        lambda order, indent: json.dumps(dict.fromkeys(order), indent=indent).encode(),
        lambda order, _: json.dumps(list(enumerate(order))).encode(),
        lambda order, first: pickle.dumps(set(order), protocol=5 if first else 4),
    ],
)
@virtual
async def test_equal_states_with_different_serializations_stop_no_server(capture: Any) -> None:
    async with Cluster(serialized(capture), stop_on_divergence=True, **CALM) as cluster:
        for _ in range(2):
            await cluster.servers[3].propose(b"")
            await asyncio.sleep(12)
        assert await cluster.servers[3].propose(b"") == [8, 0]
        await stop_all(cluster)


def holding(state: bytes) -> Callable[[], Store]:
    class Fixed(Store):
        def capture(self) -> list[bytes]:
            return [state]

    return Fixed


STATE, SWAPPED = holding(b'[["a",1],["b",9],["c",5]]'), holding(b'[["a",9],["b",1],["c",5]]')
EXACT = CALM | {"digest": lambda store: store.capture()[0]}


@pytest.mark.slow
@virtual
async def test_digest_function_stops_a_server_with_swapped_values_until_it_is_repaired(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with Cluster(STATE, **EXACT) as cluster:
        await cluster.leader()
        for _ in range(2):
            caplog.clear()
            await cluster.stop(3)
            wrong = await cluster.start(3, SWAPPED)
            with pytest.raises(RaftError, match="differs from the majority's"):
                await asyncio.wait_for(wrong.wait_closed(), 40)
            await asyncio.sleep(200)
            assert cluster.servers[1].status().states_differ
            assert caplog.text.count(DIFFER) == 3
            await cluster.stop(3)
            await cluster.start(3, STATE)
            await asyncio.sleep(10)
            assert not cluster.servers[1].status().states_differ


@pytest.mark.slow
@virtual
async def test_removing_the_diverged_server_resolves_the_incident(
    caplog: pytest.LogCaptureFixture,
) -> None:
    programs = iter([STATE, STATE, SWAPPED])
    async with Cluster(lambda: next(programs)(), **CALM) as cluster:
        await asyncio.sleep(30)
        await cluster.servers[3].read_barrier()
        await cluster.stop(3)
        await asyncio.sleep(200)
        assert cluster.servers[1].status().states_differ
        await cluster.servers[1].remove_server(3)
        await asyncio.sleep(30)
        assert not cluster.servers[1].status().states_differ
        caplog.clear()
        await add_reader(cluster, SWAPPED)
        await asyncio.sleep(30)
        # The new server also reads the first incident in the log.
        assert caplog.text.count(DIFFER) == 4
        await stop_all(cluster)


@pytest.mark.sampled
@pytest.mark.parametrize(
    "programs",
    [
        [STATE, STATE, SWAPPED, SWAPPED],
        [STATE, STATE, Store, Store],
        [STATE, SWAPPED, holding(b'[["a",5],["b",9],["c",1]]')],
        [holding(b"12"), holding(b"12"), holding(b"21")],
        [STATE, STATE, SWAPPED],
    ],
    ids=["tie of swaps", "tie", "all differ", "reordered bytes", "swapped values"],
)
@virtual
async def test_divergence_stops_no_server_unless_the_faulty_one_is_clear(programs: Any) -> None:
    each = iter(programs)
    options = CALM | {"stop_on_divergence": True}
    async with Cluster(lambda: next(each)(), len(programs), **options) as cluster:
        await cluster.servers[1].propose(b"abc")
        await asyncio.sleep(12)
        for server in cluster.servers.values():
            assert server.status().states_differ
            await server.read_barrier()
        await stop_all(cluster)


@pytest.mark.slow
@virtual
async def test_digest_function_overrides_differences_in_capture(
    caplog: pytest.LogCaptureFixture,
) -> None:
    programs = iter([STATE, STATE, holding(b"saved at 12:00")])
    options = EXACT | {"digest": lambda store: repr(store.values)}
    async with Cluster(lambda: next(programs)(), **options) as cluster:
        await cluster.servers[1].propose(b"abc")
        await asyncio.sleep(12)
        assert problems(caplog) == []
        cluster.applications[2].values.append("not captured")
        await cluster.servers[1].propose(b"abc")
        with pytest.raises(RaftError, match="differs from the majority's"):
            await asyncio.wait_for(cluster.servers[2].wait_closed(), 40)
        await cluster.servers[3].read_barrier()
        await stop_all(cluster)


@pytest.mark.sampled
@pytest.mark.every_build
@virtual
async def test_digest_function_stops_no_server_without_a_majority(
    caplog: pytest.LogCaptureFixture,
) -> None:
    programs = iter([STATE, SWAPPED, holding(b"[]")])
    async with Cluster(lambda: next(programs)(), stop_on_divergence=True, **EXACT) as cluster:
        await cluster.servers[1].propose(b"abc")
        await asyncio.sleep(12)
        assert "is the one whose state differs" not in caplog.text
        for server in cluster.servers.values():
            assert server.status().states_differ
            await server.read_barrier()
        await stop_all(cluster)


@pytest.mark.slow
@virtual
async def test_digest_function_can_be_added_one_server_at_a_time(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with Cluster(STATE, stop_on_divergence=True, **CALM) as cluster:
        for server_id in (1, 2):
            await cluster.stop(server_id)
            await (await cluster.start(server_id, **EXACT)).propose(b"")
            await asyncio.sleep(12)
        assert problems(caplog) == []
        await cluster.stop(3)
        wrong = await cluster.start(3, holding(b"[]"))
        with pytest.raises(RaftError, match="differs from the majority's"):
            await asyncio.wait_for(wrong.wait_closed(), 40)
        await stop_all(cluster)


@pytest.mark.parametrize(
    ("digest", "message"),
    [
        (lambda store: store.missing, "digest raised AttributeError"),
        (lambda store: {*store.values}, "digest must return bytes or str, not set"),
    ],
)
@virtual
async def test_faulty_digest_function_is_logged_and_stops_no_server(
    digest: Any, message: str, caplog: pytest.LogCaptureFixture
) -> None:
    async with Cluster(Store, 1, **EXACT | {"digest": digest}) as cluster:
        await asyncio.sleep(12)
        await cluster.servers[1].propose(b"abc")
    assert message in caplog.text


@pytest.mark.parametrize("digest", [b"abc", asyncio.sleep])
def test_digest_must_be_an_ordinary_function(digest: Any) -> None:
    with pytest.raises(InvalidRequest, match="digest must be an ordinary function"):
        Server(1, Store(), "unused", "http://127.0.0.1:7001", digest=digest)


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_ambiguous_order_on_all_servers_does_not_hide_a_wrong_value() -> None:
    programs = iter([holding(b"abc"), holding(b"cab"), holding(b"abd")])
    async with Cluster(lambda: next(programs)(), stop_on_divergence=True, **CALM) as cluster:
        with pytest.raises(RaftError, match="differs from the majority's"):
            await asyncio.wait_for(cluster.servers[3].wait_closed(), 40)
        await stop_all(cluster)


@pytest.mark.slow
@virtual
async def test_commands_during_a_check_cause_no_false_alarm(
    caplog: pytest.LogCaptureFixture,
) -> None:
    class Copied(Store):
        def capture(self) -> Frozen:
            return Frozen(list(super().capture()))

    async with Cluster(Store, snapshot_entries=50, stop_on_divergence=True) as cluster:
        await add_reader(cluster, Copied)
        for number in range(25):
            await asyncio.gather(
                *(server.propose(b"%d" % number) for server in cluster.servers.values())
            )
            cluster.servers[1]._find_run()._states.ask()
        await asyncio.sleep(12)
        assert problems(caplog) == []
        await stop_all(cluster)


@pytest.mark.slow
@virtual
async def test_check_interval_scales_with_the_cost_of_a_check(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    loop = asyncio.get_running_loop()
    run_in_executor = loop.run_in_executor
    captured_at: list[float] = []

    class Watched(Store):
        def capture(self) -> Iterator[bytes]:
            captured_at.append(loop.time())
            yield b"state"

    async def slowly(executor: Any, *call: Any) -> Any:
        await asyncio.sleep(1)
        return await run_in_executor(executor, *call)

    async with Cluster(Watched, 1) as cluster:
        await cluster.servers[1].propose(b"")
        captured_at.clear()
        monkeypatch.setattr(loop, "run_in_executor", slowly)
        for _ in range(30):
            await cluster.servers[1].propose(b"")
            await asyncio.sleep(5)
        monkeypatch.undo()
        first, second = captured_at
        assert 100 <= second - first < 103
        for _ in range(25):
            await cluster.servers[1].propose(b"")
            await asyncio.sleep(5)
        assert captured_at[-1] - captured_at[-2] < 12
