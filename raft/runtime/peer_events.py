"""The adapter between a transport and a node."""

import logging

from raft.errors import PeerRejected, show_id
from raft.messages import Envelope
from raft.runtime.node import Node

log = logging.getLogger(__name__)


class PeerEvents:
    """Forwards a transport's events to a `Node`. Implements `raft.transport.Events`."""

    # Assigned after construction, because creating the node requires the transport, which in turn
    # requires this object. Must be set before the transport starts.
    node: Node

    def on_envelopes(self, envelopes: list[Envelope]) -> None:
        self.node.receive(envelopes)

    def on_unreachable(self, peer_id: int) -> None:
        self.node.report_unreachable(peer_id)

    def on_reachable(self, peer_id: int) -> None:
        self.node.report_reachable(peer_id)

    def on_receiving(self, peer_id: int) -> None:
        self.node.report_receiving(peer_id)

    def on_stream_lost(self, peer_id: int) -> None:
        if peer_id == self.node.core.expected_leader:
            self.node.report_leader_lost()

    def on_rejected(self, peer_id: int, error: PeerRejected) -> None:
        own = show_id(self.node.core.server_id)
        log.error("server %s was rejected by server %s: %s", own, show_id(peer_id), error)

    def on_snapshot_sent(self, peer_id: int, *, delivered: bool) -> None:
        self.node.report_snapshot(peer_id, delivered)
