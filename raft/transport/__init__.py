"""Networking between the members of a cluster, over TCP or TLS.

`Transport` sends messages to the other members, delivers incoming ones to `Events`, and transfers
snapshots between the `SnapshotFiles` of two members. It needs an asyncio event loop, and knows
nothing about consensus. protocol.md describes the wire format.

Start with `transport.py`, which owns the other components. Outgoing messages pass through
`channel.py` and `stream.py`. `peer.py` dials the other members, and `listener.py` accepts their
connections. Both use `connection.py` to perform the handshake that `handshake.py` defines.
`copies.py` tells a copy of a member from the original.
`dialing.py` resolves names and opens TCP and TLS connections. `polling.py` accepts connections
on the default event loop of Windows.

When `link.py` finds that a direct link has stopped working, `route.py` switches to a connection
through a third member. `tunnel.py` opens it, and that member's `relay.py` joins its two
halves with `splice.py`. `resend.py` repeats what was lost in between. `relay_removal.py`
tells whether the cluster can do without a relay.

Speaking etcd's peer protocol would gain little, since a mixed cluster would also need identical log
and snapshot formats. Ours is designed to expose configuration mistakes instead: a member that
rejects a connection says which flag to fix, and one-way connections reveal a wrong advertised URL
immediately. Heartbeats share a connection with entries, because a second one would reorder
messages.
"""

from raft.transport.channel import PeerStats
from raft.transport.handshake import MemberRemoved
from raft.transport.network import Network, Tcp
from raft.transport.settings import Events, SnapshotFiles, SnapshotReceiver, Tuning
from raft.transport.transport import Transport

__all__ = [
    "Transport",
    "Events",
    "SnapshotFiles",
    "SnapshotReceiver",
    "Tuning",
    "PeerStats",
    "Network",
    "Tcp",
    "MemberRemoved",
]
