"""Bugs in the parts that only a complete member has: `raft.Node`, the transport and compaction."""

from collections.abc import Callable
from typing import Any

from pyetcd.v3.compaction import AutoCompaction
from pyetcd.v3.store import RangeWatcher, Store
from raft import Envelope, Node
from raft.lab.mutants.mutant import replaces
from raft.transport import Transport
from raft.transport.resend import RESENT, Tallies, Tally
from tests.mutants.simulations import BOOTSTRAP, LINKS

Original = Callable[..., Any]


@replaces(LINKS, Tallies, "accept")
def deliver_a_resent_frame_again(
    accept: Original, tallies: Tallies, tally: Tally, frame: bytes
) -> Any:
    """A proposal that is resent through a relay is dropped if the original has arrived."""
    if frame[0] == RESENT:
        for origin in tallies._by_stream.values():
            origin.delivered = 0
    return accept(tallies, tally, frame)


@replaces(LINKS, Transport, "send")
def repeat_relayed_messages(
    send: Original, transport: Transport, envelopes: list[Envelope]
) -> None:
    """A proposal that goes through a relay arrives only once."""
    send(transport, envelopes)
    send(transport, [envelope for envelope in envelopes if transport.relay_to(envelope.recipient)])


@replaces(LINKS, Node, "read_index")
def confirm_reads_on_a_follower_at_once(read_index: Original, node: Node, done: Any) -> None:
    """A follower asks the leader before it serves a linearizable read."""
    if node.core.role == "follower" and node.core.leader:
        node._loop.call_soon(done)
    else:
        read_index(node, done)


@replaces(BOOTSTRAP, AutoCompaction, "_first_retained")
def compact_retained_revisions(_first_retained: Original, compaction: AutoCompaction) -> int:
    """Automatic compaction keeps the revisions that --auto-compaction-retention asks for."""
    return compaction._store.revision


@replaces(LINKS, Store, "watch")
def compact_past_a_watch_silently(
    watch: Original, store: Store, watcher: RangeWatcher, limit: int
) -> Any:
    """A watch is cancelled if automatic compaction has dropped changes that it has not received."""
    watcher.next_revision = max(watcher.next_revision, store.compact_revision)
    return watch(store, watcher, limit)
