"""A member without data finds its place with `-initial-cluster-state auto`."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random

import pytest

from pyetcd.bootstrap import BootstrapError, Plan, Start, auto, founding, plan
from pyetcd.bootstrap.new_id import draw_id, forget_id, saved_id
from pyetcd.bootstrap.remote import Answer, Network, Unreachable
from pyetcd.bootstrap.waiting import Dialer, Waiting
from pyetcd.config import parse
from pyetcd.parsers.urls import parse_urls_map
from pyetcd.server.membership import Member, Membership, cluster_id
from raft.transport.handshake import Hello
from tests.pyetcd.bootstrap.network import FakeNetwork

pytestmark = pytest.mark.asyncio

A, B, C = (f"http://1.0.0.{number}:1" for number in (1, 2, 3))
PEERS = f"a={A},b={B},c={C}"
FLAGS_ID = Membership.initial(parse_urls_map(PEERS), "etcd-cluster").id
NAMES = {A: "a", B: "b", C: "c"}
OLD = Member(1, "a", (A,), ("http://1.0.0.1:2",))
RUNNING = Membership(
    0xFEED,
    {
        1: OLD,
        2: Member(2, "b", (B,), ("http://1.0.0.2:2",)),
        3: Member(3, "c", (C,), ("http://1.0.0.3:2",)),
    },
)


@pytest.fixture(autouse=True)
def _fast(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("PAUSE_SECONDS", "BREAK_SECONDS", "PATIENCE_SECONDS"):
        monkeypatch.setattr(auto, name, 0.0)
    monkeypatch.setattr(founding, "QUIET_SECONDS", 0.0)


class World(FakeNetwork):
    """Members with and without data, which can answer the question of a new one."""

    def __init__(self) -> None:
        super().__init__()
        # By peer URL; the last answer is repeated.
        self.replies: dict[str, list[str]] = {}
        self.waiting: Waiting | None = None
        self.questions: list[Hello] = []

    def add_empty(self, url: str, member: int, flags: int = FLAGS_ID, dialer: str = "") -> None:
        """Let a member without data answer."""
        page = Waiting(Member(member, NAMES[url], (url,)), flags)
        if dialer:
            page.dialers.add(Dialer(9, 9, (dialer,)))
        self.answers[f"{url}/members"] = Answer(503, "", page.page())

    def network(self) -> Network:
        return super().network()._replace(ask=self._answer, open_ports=self._open)

    async def _answer(self, url: str, hello: Hello) -> str:
        self.questions.append(hello)
        replies = self.replies.get(url)
        if replies is None:
            raise OSError("connection refused")
        reply = replies.pop(0) if len(replies) > 1 else replies[0]
        if reply == "accepted":
            changed = Membership(RUNNING.id, dict(RUNNING.members))
            changed.replace(1, hello.sender, 2)
            self.serve(changed, B, C)
        return reply

    @asynccontextmanager
    async def _open(self, waiting: Waiting) -> AsyncIterator[None]:
        self.waiting = waiting
        # Another member dials the old one.
        waiting.dialers.add(Dialer(RUNNING.id, 1, (B,)))
        yield


async def start(world: World, directory: Path, name: str = "a", extra: str = "") -> Plan:
    urls = {"a": A, "b": B, "c": C}
    line = (
        f"-name {name} -initial-advertise-peer-urls {urls[name]} -initial-cluster {PEERS}"
        f" -data-dir {directory / name} -initial-cluster-state auto {extra}"
    )
    return await plan(parse(line.split(), {}), None, world.network())


async def reason(world: World, directory: Path, extra: str = "") -> str:
    """Return what a member waits for."""
    task = asyncio.create_task(start(world, directory, extra=extra))
    for _ in range(20):
        await asyncio.sleep(0)
    await asyncio.sleep(0.02)
    assert not task.done(), "it does not wait"
    task.cancel()
    assert world.waiting is not None
    return world.waiting.reason


async def test_lost_member_replaces_its_old_self(tmp_path: Path) -> None:
    world = World()
    world.serve(RUNNING, B, C)
    world.replies = {B: ["later: 3 leads"], C: ["later: busy", "accepted", "accepted"]}
    got = await start(world, tmp_path)
    assert got.start is Start.JOIN
    assert got.identity.cluster_id == RUNNING.id
    assert got.identity.member_id not in RUNNING.members
    assert got.identity.member_id < 2**53
    assert got.identity.member.peer_urls == (A,)
    assert world.questions[0].text.startswith("replace 1 ")


async def test_timeout_grows_until_slow_members_respond(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class SlowWorld(World):
        async def _get(self, url: str) -> Answer:
            await asyncio.sleep(0.02)
            return await super()._get(url)

    monkeypatch.setattr(auto, "LOOK_SECONDS", 0.001)
    world = SlowWorld()
    world.serve(RUNNING, B, C)
    world.replies = {B: ["accepted"], C: ["accepted"]}
    async with asyncio.timeout(10):
        got = await start(world, tmp_path, extra="--heartbeat-interval 1 --election-timeout 10")
    assert got.start is Start.JOIN


async def test_all_members_without_data_create_one_cluster(tmp_path: Path) -> None:
    """One decides, and the others take the list of members from it."""
    order = Membership.initial(parse_urls_map(PEERS), "etcd-cluster").in_order()
    founder, second, third = (it.peer_urls[0] for it in order)
    world = World()
    world.add_empty(second, 20)
    world.add_empty(third, 30)
    first = (await start(world, tmp_path, NAMES[founder])).identity
    assert not first.joined
    assert {20, 30, first.member_id} == {it.id for it in first.members}
    assert first.cluster_id == cluster_id(it.id for it in first.members)
    # The third has drawn 30 before.
    (tmp_path / NAMES[third]).mkdir()
    (tmp_path / NAMES[third] / "new-member-id").write_text("30")
    world.serve(first.cluster(), founder)
    other = (await start(world, tmp_path, NAMES[third])).identity
    assert (other.member_id, other.joined) == (30, False)
    assert other.members == first.members


async def test_no_cluster_is_created_while_a_member_is_away(tmp_path: Path) -> None:
    """It may have the data."""
    world = World()
    world.add_empty(B, 2)
    text = await reason(world, tmp_path)
    assert "a new one needs all members of --initial-cluster" in text
    assert f"start c at {C}, which may have the data" in text


async def test_no_cluster_is_created_while_an_unknown_member_dials(tmp_path: Path) -> None:
    world = World()
    world.add_empty(B, 2)
    world.add_empty(C, 3, dialer="http://1.0.0.4:1")
    expected = "a member with data runs at http://1.0.0.4:1, but does not answer"
    assert await reason(world, tmp_path) == expected


async def test_other_flags_of_a_member_without_data_are_named(tmp_path: Path) -> None:
    world = World()
    world.add_empty(B, 2, flags=77)
    world.add_empty(C, 3)
    assert "another --initial-cluster or --initial-cluster-token" in await reason(world, tmp_path)


async def test_two_of_three_lost_members_wait_and_say_what_to_do(tmp_path: Path) -> None:
    world = World()
    world.serve(RUNNING, C)
    world.add_empty(B, 20)
    world.replies = {C: ["later: there is no leader"]}
    text = await reason(world, tmp_path)
    assert text.startswith("2 of 3 members have lost their data, so the others have no majority")
    assert "start c with -force-new-cluster" in text


async def test_member_that_still_runs_is_not_replaced(tmp_path: Path) -> None:
    world = World()
    world.serve(RUNNING, B, C)
    world.replies = {B: ["later: 3 leads"], C: ["refused: member 1 (a) runs"]}
    with pytest.raises(BootstrapError, match=r"member 1 \(a\) runs"):
        await start(world, tmp_path)


async def test_earlier_release_is_named_with_the_commands(tmp_path: Path) -> None:
    world = World()
    world.serve(RUNNING, B, C)
    world.replies = {B: ["later: 3 leads"], C: ["3"]}
    text = await reason(world, tmp_path)
    assert "some members run an earlier release of pyetcd" in text
    assert "member remove 1; pyetcdctl" in text


async def test_removed_member_waits_until_it_is_added(tmp_path: Path) -> None:
    world = World()
    removed = Membership(RUNNING.id, {2: RUNNING.members[2], 3: RUNNING.members[3]})
    world.serve(removed, B, C)
    text = await reason(world, tmp_path)
    assert f"cluster feed has no member at {A}; add this member first: pyetcdctl" in text
    assert text.endswith("; then it joins by itself")


async def test_second_voter_joins_with_the_id_of_member_add(tmp_path: Path) -> None:
    """The first one can commit nothing without it, and so cannot replace it."""
    world = World()
    world.serve(Membership(0xFEED, {1: Member(1, "", (A,)), 2: RUNNING.members[2]}), B)
    assert (await start(world, tmp_path)).identity.member_id == 1


async def test_id_stays_until_the_log_exists(tmp_path: Path) -> None:
    """So the cluster still finds a founder whose process has crashed."""
    config = parse(["-data-dir", str(tmp_path / "a")], {})
    drawn = draw_id(config, Random(1))
    assert saved_id(config) == drawn
    forget_id(config)
    forget_id(config)
    assert saved_id(config) == 0


async def test_unreachable_cluster_is_no_reason_to_create_another(tmp_path: Path) -> None:
    world = World()
    with pytest.raises(Unreachable):
        await world.network().get(f"{B}/members")
    assert "no cluster answers" in await reason(world, tmp_path)


async def test_member_with_another_address_waits_until_it_is_updated(tmp_path: Path) -> None:
    world = World()
    moved = RUNNING.members[1]._replace(peer_urls=("http://1.0.0.9:1",))
    world.serve(Membership(RUNNING.id, {**RUNNING.members, 1: moved}), B, C)
    text = await reason(world, tmp_path)
    assert f"correct that with: pyetcdctl member update 1 --peer-urls={A}" in text


async def test_copied_directory_is_refused(tmp_path: Path) -> None:
    """Otherwise, two members would run with one ID."""
    (tmp_path / "a").mkdir()
    (tmp_path / "a" / "new-member-id").write_text("2")
    world = World()
    world.add_empty(B, 2)
    world.add_empty(C, 3)
    assert (await reason(world, tmp_path)).startswith("two members have the same ID")
    world.serve(RUNNING, B, C)
    with pytest.raises(BootstrapError, match="has the ID 2, too"):
        await start(world, tmp_path)
