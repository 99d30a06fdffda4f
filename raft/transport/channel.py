"""Encodes and sends the messages to one peer, and decodes, checks and delivers those from it.

`raft.transport.peer` opens and closes the streams. Every message passes through this module, so
nothing here waits or raises.
"""

import asyncio
import logging
from dataclasses import dataclass

from raft.codec import OLDEST_VERSION, DecodeError, decode_envelopes, encode_envelopes
from raft.errors import show_id
from raft.messages import CommandVersion, Envelope, InstallSnapshot
from raft.transport.settings import Local
from raft.transport.stream import PeerStream

log = logging.getLogger(__name__)


@dataclass(slots=True)
class PeerStats:
    """Totals since the peer was added."""

    messages_sent: int = 0
    # Not sent, because there was no stream or the peer read too slowly.
    messages_dropped: int = 0
    bytes_sent: int = 0
    bytes_received: int = 0


class Channel:
    """The message traffic with one peer.

    Invariants:
      1. Every message that is delivered came from the peer, is for this member, and is no snapshot.
      2. Messages are buffered only in the outgoing stream.
    """

    def __init__(self, peer_id: int, local: Local) -> None:
        self.stats = PeerStats()
        # The only streams on which messages are sent and received.
        self.outgoing: PeerStream | None = None
        self.incoming: PeerStream | None = None
        # The version of the peer protocol on the outgoing stream: the latest that both sides know.
        self.version = OLDEST_VERSION
        # What the peer has said on its last stream, or 0.
        self.command_version = 0
        self._peer_id = peer_id
        self._member_id = local.member_id
        self._own_command_version = local.command_version
        self._on_command_version = local.on_command_version
        self._events = local.events
        self._max_buffer_bytes = local.tuning.max_buffer_bytes
        self._max_frame_bytes = local.tuning.max_frame_bytes
        # The peer may not know this member yet, and then accepts smaller frames only.
        self._max_batch_bytes = min(self._max_frame_bytes, local.tuning.max_unknown_frame_bytes)
        self._is_stopped = False
        self._has_reported_unreachable = False
        self._last_complaint = ""

    def stop(self) -> None:
        """Stop all reports and deliveries."""
        self._is_stopped = True
        self.incoming = None

    def begin_sending(self, stream: PeerStream, version: int) -> None:
        """Send on this stream from now on, in this version of the peer protocol."""
        assert self.outgoing is None, f"a second stream to {show_id(self._peer_id)}"
        self.outgoing = stream
        self.version = version
        self._has_reported_unreachable = False

    def introduce(self) -> None:
        """Tell the peer about this member, when the stream has its connection."""
        if self._own_command_version and self.outgoing is not None:
            message = CommandVersion(self._own_command_version)
            self.send([Envelope(self._member_id, self._peer_id, 1, message)])

    def begin_receiving(self, stream: PeerStream) -> None:
        """Receive on this stream from now on."""
        self.incoming = stream
        self.command_version = 0

    def send(self, envelopes: list[Envelope]) -> None:
        """Send messages in one frame, or in several if they are large, or drop them."""
        stream = self.outgoing
        if stream is None or stream.write_buffer_bytes > self._max_buffer_bytes:
            self._drop(len(envelopes))
            return
        payload = encode_envelopes(envelopes, self.version)
        if not payload:
            return  # the peer knows none of these messages
        if len(payload) > self._max_batch_bytes and len(envelopes) > 1:
            middle = len(envelopes) // 2
            self.send(envelopes[:middle])
            self.send(envelopes[middle:])
            return
        if len(payload) > self._max_frame_bytes:
            self.complain(f"a message of {len(payload)} bytes is too large to be sent")
            self._drop(1)
            return
        stream.write(payload)
        self._has_reported_unreachable = False
        self.stats.messages_sent += len(envelopes)
        self.stats.bytes_sent += len(payload)

    def receive(self, stream: PeerStream, frames: list[bytes]) -> None:
        """Deliver the messages of frames that arrived on the stream which the peer dialed."""
        if stream is not self.incoming:
            return  # replaced by a newer stream, or the peer was removed
        accepted: list[Envelope] = []
        for frame in frames:
            self.stats.bytes_received += len(frame)
            try:
                envelopes = decode_envelopes(frame)
            except DecodeError as error:
                self.complain(f"sent a frame that cannot be used: {error}")
                stream.abort("malformed")
                break
            for envelope in envelopes:
                if envelope.sender != self._peer_id or envelope.recipient != self._member_id:
                    sender, recipient = show_id(envelope.sender), show_id(envelope.recipient)
                    self.complain(f"sent a message from {sender} to {recipient}")
                elif isinstance(envelope.message, InstallSnapshot):
                    # The core would take the snapshot for installed, but there is no file.
                    self.complain("sent a snapshot's message without the snapshot")
                elif isinstance(envelope.message, CommandVersion):
                    self.command_version = envelope.message.version
                    self._on_command_version(self._peer_id)
                else:
                    accepted.append(envelope)
        if accepted:
            self._events.on_envelopes(accepted)

    def complain(self, text: str) -> None:
        """Log a problem with the peer, unless it is the same as the last one."""
        if text != self._last_complaint:
            self._last_complaint = text
            log.warning("peer %s: %s", show_id(self._peer_id), text)

    def report_unreachable(self) -> None:
        """Report once that messages to the peer are lost from now on."""
        if not self._has_reported_unreachable and not self._is_stopped:
            self._has_reported_unreachable = True
            self._events.on_unreachable(self._peer_id)

    def _drop(self, count: int) -> None:
        self.stats.messages_dropped += count
        if not self._has_reported_unreachable:
            # Later, because the caller of `send` cannot handle an event in the middle of its work.
            asyncio.get_running_loop().call_soon(self.report_unreachable)
