"""Simulates whole clusters deterministically: `python -m scripts.sim`; see tests/faults.md.

`raft.sim` simulates time, disks, networks and crashes. The members run the production code for
everything except sockets: HTTP/1.1, HTTP/2, gRPC, handlers, server and store. Simulated clients
exchange raw bytes with the members and check every response.

    world = draw_world(8812)
    outcome = simulate_world(world)
    assert outcome.verdict is Verdict.PASSED, outcome.problem

    application.py               connects everything; start here
    member.py, node.py, loop.py  a member and its environment
    v2/, v3/                     the clients of each API
    records/                     what was committed, against which responses are checked
    network/                     TCP, HTTP/1.1 and HTTP/2 between clients and members
    verdicts.py                  checks the health verdict under known faults
    coordination/                a separate run for locks, leases and watches
    machine.py                   a complete member, with `raft.Node` and the real transport
    machine_clients.py           runs the v3 clients on such members, for the next two
    links/                       a separate run for broken links
    bootstrap/                   a separate run for lost and damaged disks
"""

from scripts.sim.application import simulate_world
from scripts.sim.options import Load, World, draw_world, parse

__all__ = ["Load", "World", "draw_world", "parse", "simulate_world"]
