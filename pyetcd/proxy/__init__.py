"""The proxy, a process that forwards client requests to the members of a cluster.

Start with `proxy.py`, which handles each request. `endpoints.py` tracks the members and their
availability, and `forwarding.py` sends one request to one member. `cluster_file.py` stores the
members' addresses so that a restart needs no discovery. `tunnels.py` relays gRPC connections, and
`commands.py` runs etcd 3's proxies, `gateway` and `grpc-proxy`.

The package uses `pyetcd.http` to serve its own port and `pyetcd.member.bootstrap` to find the
members. `discovery/` is the discovery service for new clusters.
"""

from pyetcd.proxy.proxy import Proxy

__all__ = ["Proxy"]
