"""Faults: partitions and unreliable links."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from scripts.soak.faults import Fault, Scene
from scripts.soak.service import check_service
from scripts.soak.switch import CUT, FIREWALL, Link
from scripts.soak.verdicts import check_verdict


async def disturb(
    scene: Scene,
    sources: list[int],
    targets: list[int],
    link: Link,
    *,
    both_ways: bool = False,
    blamed: Sequence[int] = (),
    is_relayed: bool = False,
) -> None:
    """Change the links from some nodes to others for some seconds.

    The health verdict must name the `blamed` nodes. `is_relayed` means that other members can
    relay these links, so every member must keep serving.
    """
    scene.network.set(sources, targets, link)
    if both_ways:
        scene.network.set(targets, sources, link)
    scene.network.apply()
    await scene.hold(2.0, 4.0)
    if is_relayed:
        await check_service(scene)
    # On links that are merely unreliable, a test write fails or succeeds by chance.
    if link.loss == CUT.loss:
        members = [member for member in scene.cluster.members if member.node in blamed]
        cause = "relays" if is_relayed else "one-way" if link.inbound_only else ""
        await check_verdict(scene, members, cause)
    scene.network.heal()


async def isolate(scene: Scene, nodes: list[int]) -> None:
    """Disconnect nodes from all members, but not from the clients."""
    scene.note(f"isolate {nodes}")
    await disturb(scene, nodes, scene.cluster.nodes, CUT, both_ways=True, blamed=nodes)


async def isolate_one(scene: Scene) -> None:
    await isolate(scene, [scene.choose().node])


async def isolate_leader(scene: Scene) -> None:
    await isolate(scene, [(await scene.cluster.leader()).node])


async def isolate_majority(scene: Scene) -> None:
    await isolate(scene, [member.node for member in scene.majority()])


async def isolate_all(scene: Scene) -> None:
    await isolate(scene, scene.cluster.nodes)


async def one_way(scene: Scene) -> None:
    """Drop all packets to one node, or all packets from it."""
    node = scene.choose().node
    others = [other for other in scene.cluster.nodes if other != node]
    ends = ([node], others) if scene.random.random() < 0.5 else (others, [node])
    scene.note(f"no packets from {ends[0]} to {ends[1]}")
    await disturb(scene, *ends, CUT, blamed=[node])


async def leader_sees_half(scene: Scene) -> None:
    """Disconnect the leader from as many members as possible without losing its majority."""
    leader = (await scene.cluster.leader()).node
    others = [node for node in scene.cluster.nodes if node != leader]
    disconnected = scene.random.sample(others, len(others) // 2)
    scene.note(f"the leader {leader} is disconnected from {disconnected}")
    blamed = [leader, *disconnected]
    await disturb(
        scene, [leader], disconnected, CUT, both_ways=True, blamed=blamed, is_relayed=True
    )


async def one_way_link(scene: Scene) -> None:
    """Keep a follower from connecting to the leader's peer port, or the other way round."""
    ends = [(await scene.cluster.leader()).node, (await scene.cluster.follower()).node]
    source, target = scene.random.sample(ends, 2)
    scene.note(f"{source} cannot connect to {target}; the leader is {ends[0]}")
    await disturb(scene, [source], [target], FIREWALL, blamed=ends, is_relayed=True)


async def followers_apart(scene: Scene) -> None:
    """Disconnect the followers from each other, so that the leader has to relay."""
    leader = (await scene.cluster.leader()).node
    followers = [node for node in scene.cluster.nodes if node != leader]
    scene.note(f"the followers {followers} only reach the leader")
    await disturb(scene, followers, followers, CUT, blamed=followers, is_relayed=True)


async def bad_links(scene: Scene, link: Link) -> None:
    """Change all links between the members."""
    scene.note(str(link))
    await disturb(scene, scene.cluster.nodes, scene.cluster.nodes, link)


async def loss(scene: Scene) -> None:
    await bad_links(scene, Link(loss=scene.random.uniform(0.05, 0.3)))


async def black_hole(scene: Scene, *, inbound_only: bool = False) -> None:
    """Drop all packets of the peer protocol to one node, or only those to its own peer port."""
    node = scene.choose().node
    others = [other for other in scene.cluster.nodes if other != node]
    scene.note(f"black hole at the peer port of {node}")
    link = Link(loss=1.0, peer_port_only=True, inbound_only=inbound_only)
    await disturb(scene, others, [node], link, blamed=[node])


FAULTS: Final = (
    Fault("isolate one", isolate_one, mixes=True),
    Fault("isolate the leader", isolate_leader, mixes=True),
    Fault("isolate a majority", isolate_majority, mixes=True),
    Fault("isolate all", isolate_all, mixes=True),
    Fault("one way only", one_way, mixes=True),
    Fault("leader sees half", leader_sees_half, mixes=True),
    Fault("one-way link", one_way_link, mixes=True),
    Fault("followers apart", followers_apart, mixes=True),
    Fault("delay", partial(bad_links, link=Link(delay=200, jitter=100)), mixes=True),
    Fault("loss", loss, mixes=True),
    Fault("duplicates", partial(bad_links, link=Link(duplicate=0.3)), mixes=True),
    Fault("reorder", partial(bad_links, link=Link(reorder=0.3)), mixes=True),
    Fault("slow links", partial(bad_links, link=Link(rate=100_000)), mixes=True),
    Fault("black hole", black_hole, mixes=True),
    Fault("firewall", partial(black_hole, inbound_only=True), mixes=True),
    Fault("connection resets", partial(bad_links, link=Link(reset=0.05)), mixes=True),
)
