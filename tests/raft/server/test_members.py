"""Adding and removing the servers of a cluster, in virtual time."""

import asyncio
import logging
from contextlib import nullcontext
from itertools import product
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from raft import (
    InvalidRequest,
    MemberRemoved,
    OutcomeUnknown,
    PeerRejected,
    ProposalDropped,
    RaftError,
    Server,
    TimedOut,
    force_new_cluster,
)
from raft.runtime import driver
from raft.server.membership.directories import KnownDirectories
from raft.storage.filesystem import DiskFiles
from raft.testing import Cluster
from tests.raft.server.applications import Counter
from tests.support.virtual_time import virtual

# A snapshot after each megabyte.
SNAPSHOTS = {"snapshot_bytes": 1_000_000}


async def fill(cluster: Cluster[Counter]) -> None:
    """Count to 40 with more bytes than a leader keeps after a snapshot."""
    command = b"1" + b" " * 500_000
    await asyncio.gather(*(cluster.servers[1].propose(command) for _ in range(40)))


@pytest.mark.slow
@virtual
async def test_new_server_has_caught_up_before_it_becomes_a_voter() -> None:
    async with Cluster(Counter, **SNAPSHOTS) as cluster:
        await fill(cluster)
        new = await cluster.start(4)
        progress: list[tuple[int, int]] = []
        await cluster.servers[2].add_server(
            4, cluster.url(4), on_progress=lambda *report: progress.append(report)
        )
        assert progress == sorted(progress)
        assert progress[-1][0] > 40
        assert await new.propose(b"1") == 41
        assert new.status().servers[4].votes
        assert cluster.applications[4].total == 41


@pytest.mark.slow
@virtual
async def test_call_before_the_state_arrives_waits_for_it() -> None:
    async with Cluster(Counter, **SNAPSHOTS) as cluster:
        await fill(cluster)
        new = await cluster.start(4)
        result = asyncio.ensure_future(new.propose(b"1"))
        await asyncio.sleep(1)
        await cluster.servers[1].add_server(4, cluster.url(4))
        assert await result == 41


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_adding_a_mistyped_url_leaves_the_cluster_unchanged() -> None:
    async with Cluster(Counter) as cluster:
        leader = await cluster.leader()
        await cluster.stop(
            next(server_id for server_id in (1, 2, 3) if server_id != leader.server_id)
        )
        with pytest.raises(TimedOut, match=r"refused\. Start it first, and check the URL"):
            await leader.add_server(4, "http://nowhere:7001")
        with pytest.raises(InvalidRequest, match=r"this is server \d, not 4"):
            await leader.add_server(4, cluster.url(next(iter(cluster.servers))))
        running = next(server_id for server_id in cluster.servers if server_id != leader.server_id)
        with pytest.raises(TimedOut, match="so nothing was changed"):
            await leader.add_server(running, "http://nowhere:7001")
        assert await leader.propose(b"1") == 1
        assert leader.urls == {server_id: cluster.url(server_id) for server_id in (1, 2, 3)}
        await cluster.start(4)
        await leader.add_server(4, cluster.url(4))


@pytest.mark.slow
@virtual
async def test_server_that_stops_while_joining_does_not_count_toward_quorum() -> None:
    async with Cluster(Counter, servers=1, **SNAPSHOTS) as cluster:
        await fill(cluster)
        await cluster.start(2)
        cluster.slow_down(0.1, 0.1)
        joining = asyncio.ensure_future(cluster.servers[1].add_server(2, cluster.url(2)))
        await asyncio.sleep(0.8)  # Now it is a learner, but has no state.
        assert 2 in cluster.servers[1].urls
        cluster.crash(2, lose_power=True)
        assert await cluster.servers[1].propose(b"1") == 41
        with pytest.raises(ProposalDropped, match="stopped responding before it had caught up"):
            await joining
        cluster.heal()
        new = await cluster.start(2)
        await cluster.servers[1].add_server(2, cluster.url(2))
        assert await new.propose(b"1") == 42


@virtual
async def test_server_that_bootstrapped_its_own_cluster_cannot_be_added() -> None:
    async with Cluster(Counter) as cluster:
        await cluster.servers[1].propose(b"1")
        computer = cluster._find_computer(4)
        url = cluster.url(4)
        environment = computer.start_process()
        async with Server(
            4, Counter(), computer.directory, url, founders={4: url}, environment=environment
        ) as other:
            assert await other.propose(b"100") == 100
            with pytest.raises(
                InvalidRequest, match="a new, empty directory and without `founders`"
            ):
                await cluster.servers[1].add_server(4, url)
        assert await cluster.servers[1].propose(b"1") == 2


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_call_on_a_server_outside_the_cluster_says_that_it_must_be_added() -> None:
    async with Cluster(Counter) as cluster:
        await cluster.start(4)
        with pytest.raises(ProposalDropped, match="not in `founders`, so another one must add it"):
            await cluster.servers[4].propose(b"1")


@pytest.mark.parametrize("log", ["complete", "compacted", "restored"])
@virtual
async def test_longer_list_of_founders_starts_no_second_cluster(log: str, tmp_path: Path) -> None:
    options: dict[str, Any] = {"snapshot_entries": 5} if log == "compacted" else {}
    if log == "restored":
        async with Cluster(Counter, servers=1) as original:
            await original.servers[1].save_snapshot(tmp_path / "backup")
        options = {"backup": tmp_path / "backup"}
    async with Cluster(Counter, servers=1, **options) as cluster:
        for _ in range(10):
            await cluster.servers[1].propose(b"1")
        await asyncio.sleep(1)
        await cluster.stop(1)
        founders = {number: cluster.url(number) for number in (1, 2, 3)}
        old, *added = [await cluster.start(number, founders=founders) for number in founders]
        for server in added:
            with pytest.raises(RaftError, match=r"keep the older directory.*call `add_server`"):
                await asyncio.wait_for(server.wait_closed(), 10)
        for number in (2, 3):
            await cluster.stop(number)
        new = await cluster.start(4, founders=None, backup=None)
        await old.add_server(4, cluster.url(4))
        assert await new.propose(b"1") == 11


@virtual
async def test_removed_server_stops_and_cannot_rejoin() -> None:
    async with Cluster(Counter) as cluster:
        server = cluster.servers[1]
        await server.remove_server(3)
        with pytest.raises(MemberRemoved):
            await cluster.servers[3].wait_closed()
        await server.remove_server(3)  # A retry is no error.
        with pytest.raises(InvalidRequest, match="its ID cannot be used again"):
            await server.add_server(3, cluster.url(3))
        assert await server.propose(b"1") == 1


@pytest.mark.slow
@virtual
async def test_removed_ids_stay_unusable_after_a_restart_from_a_snapshot() -> None:
    async with Cluster(Counter) as cluster:
        for server_id in (2, 3):
            await cluster.servers[1].remove_server(server_id)
            await cluster.stop(server_id)
        await asyncio.sleep(1)
        await cluster.servers[1].save_snapshot()
        await cluster.stop(1)
        server = await cluster.start(1)
        for server_id in (2, 3):
            with pytest.raises(InvalidRequest, match="its ID cannot be used again"):
                await server.add_server(server_id, cluster.url(server_id))
            with pytest.raises(MemberRemoved):
                await asyncio.wait_for((await cluster.start(server_id)).wait_closed(), 5)


@virtual
async def test_invalid_removals_are_rejected_immediately() -> None:
    async with Cluster(Counter) as cluster:
        leader = await cluster.leader()
        followers = [server_id for server_id in (1, 2, 3) if server_id != leader.server_id]
        with pytest.raises(InvalidRequest, match="9 is not in the cluster, which has 1, 2, 3"):
            await leader.remove_server(9)
        with pytest.raises(InvalidRequest, match="0 is not a valid server ID"):
            await leader.remove_server(0)
        await cluster.stop(followers[0])
        await asyncio.sleep(1)
        with pytest.raises(InvalidRequest, match="there would be no quorum"):
            await leader.remove_server(followers[1])
        await leader.remove_server(followers[0])
        await leader.remove_server(followers[1])
        with pytest.raises(InvalidRequest, match="is the last voter"):
            await leader.remove_server(leader.server_id)
        assert await leader.propose(b"1") == 1


@virtual
async def test_refusal_hint_is_cleared_once_the_server_is_reachable() -> None:
    async with Cluster(Counter, 2) as cluster:
        run = cluster.servers[1]._find_run()
        for _ in range(2):
            await cluster.stop(2)
            await cluster.start(2, cluster_id=7)
            await asyncio.sleep(2)
            assert "cluster" in run.hint()
            await cluster.stop(2)
            await cluster.start(2, cluster_id=run._settings.cluster_id)
            await asyncio.sleep(2)
            assert run.hint() == ""


@virtual
async def test_server_can_remove_itself_even_if_others_apply_the_removal_first() -> None:
    async with Cluster(Counter) as cluster:
        leader = await cluster.leader()
        server = next(other for other in cluster.servers.values() if other is not leader)
        cluster.slow_down_disk(server.server_id, 1)
        await server.remove_server(server.server_id)
        with pytest.raises(MemberRemoved):
            await server.wait_closed()
        assert server.server_id not in leader.urls


def lose_directory(cluster: Cluster[Counter], server_id: int) -> None:
    cluster.crash(server_id)
    del cluster._computers[server_id]
    # Otherwise, the new directory would get the same random ID.
    cluster._seed += 1


@virtual
async def test_initial_members_that_lost_their_data_do_not_bootstrap_a_second_cluster() -> None:
    async with Cluster(Counter) as cluster:
        assert await cluster.servers[3].propose(b"5") == 5
        # Server 3 must remember the directories.
        cluster.crash(3)
        await cluster.start(3)
        for server_id in (1, 2):
            lose_directory(cluster, server_id)
        for server_id in (1, 2):
            await cluster.start(server_id)
        for server_id in (1, 2):
            with pytest.raises(PeerRejected, match=f"server {server_id} has lost its directory"):
                await cluster.servers[server_id].wait_closed()
        await cluster.stop(3)
        computer = cluster._find_computer(3)
        assert force_new_cluster(computer.directory, computer.disk) == [1, 2]
        assert await (await cluster.start(3)).propose(b"1") == 6


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_second_bootstrapped_cluster_is_not_mixed_with_the_first() -> None:
    async with Cluster(Counter) as cluster:
        assert await cluster.servers[3].propose(b"5") == 5
        cluster.partition([3])
        for server_id in (1, 2):
            lose_directory(cluster, server_id)
        for server_id in (1, 2):
            await cluster.start(server_id)
        assert await cluster.servers[1].propose(b"100") == 100
        cluster.heal()
        await asyncio.sleep(10)
        assert await cluster.servers[2].propose(b"100") == 200
        assert cluster.applications[3].total == 5
        with pytest.raises(TimedOut):
            await cluster.servers[3].read_barrier()


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_snapshots_to_a_server_with_a_full_disk_back_off(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(driver, "CATCH_UP_BYTES", 1_000)
    caplog.set_level(logging.INFO, "raft.transport")
    async with Cluster(Counter, 1) as cluster:
        first = cluster.servers[1]
        for _ in range(20):
            await first.propose(b"1" + b" " * 1_000)
        await first.save_snapshot()
        await first.propose(b"1")
        await cluster.start(2)
        cluster.fill_disk(2)
        adding = asyncio.ensure_future(first.add_server(2, cluster.url(2)))
        await asyncio.sleep(5)
        assert 3 < caplog.text.count("sending the snapshot") < 12
        cluster.fill_disk(2, full=False)
        await asyncio.sleep(7)
        assert cluster.applications[2].total == 21
        adding.cancel()


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_servers_that_have_moved_are_found_again() -> None:
    async with Cluster(Counter) as cluster:
        await cluster.servers[1].propose(b"1")
        await cluster.stop(3)
        await cluster.start(3, url="http://server3:7002")
        assert await cluster.servers[3].propose(b"1") == 2
        # If all move, only the program knows where they are.
        new = {number: f"http://server{number}:7003" for number in (1, 2, 3)}
        for server_id in new:
            await cluster.stop(server_id)
        for server_id, url in new.items():
            await cluster.start(server_id, url=url, founders=new)
        assert await cluster.servers[1].propose(b"1") == 3


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_non_voter_has_the_state_but_does_not_count_toward_quorum() -> None:
    async with Cluster(Counter) as cluster:
        first = cluster.servers[1]
        assert await first.propose(b"5") == 5
        reader = await cluster.start(4)
        await first.add_server(4, cluster.url(4), votes=False)
        assert cluster.applications[4].total == 5
        assert not reader.status().servers[4].votes
        assert await reader.propose(b"1") == 6
        await reader.read_barrier()
        with pytest.raises(ProposalDropped, match="vote"):
            await (await cluster.leader()).transfer_leadership(4)
        with pytest.raises(InvalidRequest, match="server 2 is already a voter"):
            await first.add_server(2, cluster.url(2), votes=False)
        # It stays without a vote, and a majority needs two of the others.
        cluster.crash(4)
        assert await first.propose(b"1") == 7
        reader = await cluster.start(4)
        cluster.partition([1, 4], [2, 3])
        with pytest.raises(TimedOut):
            await reader.read_barrier()
        cluster.heal()
        await first.add_server(4, cluster.url(4))
        assert first.status().servers[4].votes


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_url_of_a_moved_server_is_stored() -> None:
    async with Cluster(Counter) as cluster:
        await cluster.servers[1].propose(b"1")
        # One after another, and without `founders`, so that only the log knows all of them.
        for server_id in (1, 2, 3):
            await cluster.stop(server_id)
            await cluster.start(server_id, url=f"http://server{server_id}:7002", founders=None)
            await asyncio.sleep(10)
        assert cluster.servers[1].urls == {
            number: f"http://server{number}:7002" for number in (1, 2, 3)
        }
        # A server may name itself in a way that others cannot use.
        await cluster.stop(1)
        await cluster.start(1, url="http://nowhere:7002", listen="server1:7002")
        await asyncio.sleep(10)
        assert cluster.servers[2].urls[1] == "http://server1:7002"


@pytest.mark.slow
@pytest.mark.parametrize(("size", "down"), [(2, 0), (3, 0), (3, 1), (4, 1), (5, 1), (5, 2)])
@pytest.mark.parametrize("learner_is", ["running", "stopped", "the caller"])
@virtual
async def test_removal_needs_a_running_majority_of_the_remaining_voters(
    size: int, down: int, learner_is: str
) -> None:
    voters, running, learner = set(range(1, size + 1)), set(range(1, size + 1 - down)), 9
    for target in {1, 2, size, learner}:
        async with Cluster(Counter, size) as cluster:
            await cluster.start(learner)
            await cluster.servers[1].add_server(learner, cluster.url(learner), votes=False)
            for server_id in voters - running | ({learner} if learner_is == "stopped" else set()):
                await cluster.stop(server_id)
            await asyncio.sleep(1)
            is_safe = 2 * len(running - {target}) > len(voters - {target})
            caller = cluster.servers[learner if learner_is == "the caller" else 1]
            with (
                nullcontext() if is_safe else pytest.raises(InvalidRequest, match="not responding")
            ):
                await caller.remove_server(target)
            await asyncio.sleep(1)
            survivor = cluster.servers[min(running - {target})]
            assert await survivor.propose(b"1") == 1
            assert (target not in survivor.urls) == is_safe


@pytest.mark.slow
@pytest.mark.parametrize("votes", [False, True])
@virtual
async def test_server_keeps_its_role_when_it_moves(votes: bool) -> None:
    async with Cluster(Counter, 2) as cluster:
        await cluster.start(3)
        await cluster.servers[1].add_server(3, cluster.url(3), votes=votes)
        await asyncio.sleep(1)
        await cluster.stop(3)
        await cluster.start(3, url="http://server3:7002")
        await asyncio.sleep(10)
        assert cluster.servers[1].urls[3] == "http://server3:7002"
        assert cluster.servers[1].status().servers[3].votes == votes


@pytest.mark.sampled
@pytest.mark.parametrize("lost", [1, 2, 3])
@virtual
async def test_lost_directory_is_noticed_after_a_power_failure(lost: int) -> None:
    async with Cluster(Counter) as cluster:
        await cluster.servers[1].propose(b"1")
        await asyncio.sleep(1)
        lose_directory(cluster, lost)
        for server_id in list(cluster.servers):
            cluster.crash(server_id, lose_power=True)
            await cluster.start(server_id)
        # A rejection must not make the new directory known.
        for _ in range(2):
            server = await cluster.start(lost)
            with pytest.raises(RaftError, match="has lost its directory"):
                await server.propose(b"1")
            await cluster.stop(lost)


def test_directory_is_durably_known_before_its_server_is_accepted(tmp_path: Path) -> None:
    durable: list[Path] = []
    files = Mock(
        wraps=DiskFiles(),
        flush_directory=lambda path: durable.extend(path.iterdir()),
        list_directory=lambda _: durable,
    )
    for server_id in (1, 12, 2**63):
        assert not KnownDirectories(files, tmp_path).find_objection(server_id, "0f")
        restarted = KnownDirectories(files, tmp_path)
        assert restarted.find_objection(server_id, "0e")
        assert not restarted.find_objection(server_id, "0f")


@pytest.mark.slow
@virtual
async def test_learner_can_be_removed_through_a_server_that_sees_no_majority(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with Cluster(Counter) as cluster:
        await cluster.start(4)
        caller = cluster.servers[1]
        await caller.add_server(4, cluster.url(4), votes=False)
        monkeypatch.setattr(
            caller._find_run().members,
            "transport",
            Mock(wraps=caller._find_run().transport, is_connected=lambda _: False),
        )
        await caller.remove_server(4)
        assert 4 not in caller.urls


@pytest.mark.sampled
@pytest.mark.parametrize("is_lagging", [False, True])
@pytest.mark.parametrize(("first", "second"), [*product(["learner", "voter", "removed"], repeat=2)])
@virtual
async def test_role_only_advances_even_through_a_server_that_has_missed_a_change(
    first: str, second: str, is_lagging: bool
) -> None:
    async def make(role: str, caller: Server[int]) -> None:
        if role == "removed":
            await caller.remove_server(4)
        else:
            await caller.add_server(4, cluster.url(4), votes=role == "voter")

    final = max(first, second, key=["learner", "voter", "removed"].index)
    async with Cluster(Counter) as cluster:
        leader = await cluster.leader()
        follower = cluster.servers[leader.server_id % 3 + 1]
        await cluster.start(4)
        cluster.partition([follower.server_id] if is_lagging else [])
        for role in ("learner", first):
            await make(role, leader)
        cluster.heal()
        with nullcontext() if second == final else pytest.raises(InvalidRequest):
            await make(second, follower)
        peer = leader.status().servers.get(4)
        assert ("removed" if peer is None else "voter" if peer.votes else "learner") == final


@pytest.mark.slow
@virtual
async def test_promotion_that_a_removal_overtakes_does_not_bring_the_server_back() -> None:
    async with Cluster(Counter, 1) as cluster:
        server = cluster.servers[1]
        await cluster.start(2)
        await server.add_server(2, cluster.url(2), votes=False)
        with pytest.raises(InvalidRequest, match="its ID cannot be used again"):
            await asyncio.gather(server.remove_server(2), server.add_server(2, cluster.url(2)))
        assert await server.propose(b"1") == 1


@pytest.mark.slow
@virtual
async def test_server_does_not_report_its_own_removal_before_it_is_committed() -> None:
    async with Cluster(Counter) as cluster:
        await cluster.servers[1].propose(b"1")
        await asyncio.sleep(1)
        for server_id in cluster.servers:
            cluster.slow_down_disk(server_id, 1)
        with pytest.raises(OutcomeUnknown):
            await cluster.servers[1].remove_server(1, timeout=0.5)


@pytest.mark.slow
@pytest.mark.parametrize("flaw", ["lost directory", "wrong URL"])
@virtual
async def test_new_url_is_stored_only_if_the_same_server_responds_there(flaw: str) -> None:
    async with Cluster(Counter) as cluster:
        await asyncio.sleep(3)
        if flaw == "lost directory":
            lose_directory(cluster, 3)
        else:
            cluster.crash(3)
        await asyncio.sleep(3)
        port = 7003 if flaw == "wrong URL" else 7002
        await cluster.start(3, url="http://server3:7002", listen=f"server3:{port}")
        await asyncio.sleep(6)
        assert cluster.servers[1].urls[3] == cluster.url(3)


@pytest.mark.slow
@pytest.mark.parametrize("votes", [False, True])
@virtual
async def test_url_of_a_stopped_server_can_be_changed_in_advance(votes: bool) -> None:
    async with Cluster(Counter, 2) as cluster:
        server, url = cluster.servers[1], "http://server3:7002"
        await cluster.start(3)
        await server.add_server(3, cluster.url(3), votes=votes)
        await cluster.stop(3)
        await asyncio.sleep(1)
        with nullcontext() if votes else pytest.raises(TimedOut, match="has not caught up"):
            await server.add_server(3, url, votes=votes, timeout=1)
        assert (server.urls[3], server.status().servers[3].votes) == (url, votes)
