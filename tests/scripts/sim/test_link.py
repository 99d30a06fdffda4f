"""A simulated connection calls its protocol in the same order as asyncio does."""

from unittest.mock import Mock, call

from raft.sim import MILLISECOND, SECOND, Options, Simulation
from scripts.sim.network.link import UNLIMITED, Link, do_nothing


def test_paused_member_accepts_a_connection_before_it_reads_from_it():
    simulation = Simulation(Options(1, servers=1, clients=0))
    simulation.cluster.heal()
    (process,) = simulation.cluster.running()
    link, protocol = Link(simulation.world, MILLISECOND, UNLIMITED, ""), Mock()
    process.pause(SECOND)
    link.connect(process, protocol, do_nothing)
    link.hold(is_held=True)
    link.hold(is_held=False)
    link.send(b"request")
    simulation.world.clock.run_until(2 * SECOND)
    assert protocol.mock_calls == [call.connection_made(link), call.data_received(b"request")]
