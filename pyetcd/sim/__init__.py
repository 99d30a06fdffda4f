"""Simulates whole clusters deterministically: `python -m pyetcd.sim`; see tests/faults.md.

`raft.sim` simulates time, disks, networks and crashes. The members run the production code for
everything except sockets: HTTP/1.1, HTTP/2, gRPC, handlers, server and store. Simulated clients
exchange raw bytes with the members and check every response.

    world = draw_world(8812)
    outcome = simulate_world(world)
    assert outcome.verdict is Verdict.PASSED, outcome.problem

    application.py                                connects everything; start here
    member.py, node.py, loop.py                   a member and its environment
    clients.py, watchers.py, auth_admin.py        send requests to the v2 API
    requests.py, wire.py                          requests, responses and their encoding
    request_checker.py, history.py, rights.py,
    ttl_checker.py                                check the v2 responses
    v3_load.py, v3_process.py                     start the v3 clients, stall and disconnect them
    v3_clients.py, v3_watchers.py, v3_users.py,
    v3_writer.py, v3_downloads.py                 send requests to the v3 API
    v3_bystanders.py                              a greedy client and well-behaved ones
    v3_channel.py, v3_member_channel.py           v3 calls, retries and watch streams
    v3_protocols.py, http2_client.py              the gRPC and JSON wire formats
    v3_history.py, v3_rights.py                   check the v3 responses
    verdicts.py                                   checks the health verdict under known faults
    link.py                                       TCP with delay, bandwidth and buffers
    coordination/                                 a separate run for locks, leases and watches
    links/                                        a separate run for broken links
"""

from pyetcd.sim.application import simulate_world
from pyetcd.sim.options import Load, World, draw_world, parse

__all__ = ["Load", "World", "draw_world", "parse", "simulate_world"]
