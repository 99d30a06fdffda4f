"""The network between the members of one cluster, over TCP or TLS.

`Transport` sends messages to the other members, delivers theirs to `Events`, and transfers
snapshots between the `SnapshotFiles` of two members. It needs an asyncio event loop, and knows
nothing of consensus. protocol.md describes the bytes on the wire.

Begin with `transport.py`, which owns all parts. A message leaves through `channel.py` and
`stream.py`. `peer.py` dials the other members, and `listener.py` accepts their connections. Both
use `connection.py` for the handshake and `handshake.py` for its rules. `dialing.py` resolves names
and opens TCP and TLS connections.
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
