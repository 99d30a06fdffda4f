"""Hashes a member's entire state, so that members can be compared at the same index.

The event history is hashed incrementally, which makes hashing cheap enough to do after every batch
of entries.
"""

from collections import deque

from pyetcd.protocol.messages.rpc import RangeRequest
from pyetcd.server.apply import Applier
from pyetcd.v2.state import V2State
from pyetcd.v2.store import Event
from pyetcd.v3.machine.state import V3State

# The number of events that the v2 store keeps in its history
_HISTORY_EVENTS = 1000


class Fingerprint:
    def __init__(self, applier: Applier, state: V2State, v3_state: V3State) -> None:
        self._applier = applier
        self._state = state
        self._v3_state = v3_state
        self._last_index = 0
        self._history: deque[int] = deque(maxlen=_HISTORY_EVENTS)
        self._sum = 0

    def restored(self) -> None:
        """Reset the hash after a snapshot has replaced the state."""
        self._last_index = 0
        self._history.clear()
        self._sum = 0

    def take(self) -> int:
        store = self._state.store
        for event in store.history(self._last_index + 1):
            if len(self._history) == _HISTORY_EVENTS:
                self._sum -= self._history[0]
            self._history.append(_number_of(event))
            self._sum += self._history[-1]
        self._last_index = store.index
        nodes = tuple(
            (node.path, node.value, node.created_index, node.modified_index, node.expiration)
            for node in store.nodes()
        )
        rest = repr(
            (self._applier.cluster.encode(), [*self._state.auth.capture()], store.stats.writes())
        )
        v3 = self._take_v3()
        return hash((store.index, nodes, self._sum, store.next_expiration(), rest, v3))

    def _take_v3(self) -> int:
        """Hash the v3 state, except for past revisions, which `V3History` checks separately."""
        store = self._v3_state.store
        leases = tuple((lease.id, lease.expiration) for lease in store.leases)
        contents = store.range(RangeRequest(b"\0", b"\0")).encode()
        auth = b"".join(self._v3_state.auth.capture())
        times = b"".join(self._v3_state.revision_times.capture())
        return hash((store.compact_revision, leases, contents, auth, times))


def _number_of(event: Event | None) -> int:
    if event is None:
        return 1
    nodes = repr((event.node, event.prev_node))
    return hash((event.action, event.etcd_index, event.key, nodes, event.now, event.refresh))
