"""The entries that turn any configuration into a cluster of one server."""

from functools import reduce
from itertools import product

import pytest

from raft import InvalidRequest, remove_others
from raft.interfaces import Recovered
from raft.membership import (
    ADD_LEARNER,
    ADD_VOTER,
    REMOVE,
    Change,
    ConfigChange,
    apply_change,
    decode_change,
    encode_change,
)
from raft.types import CONFIG, NORMAL, Configuration, Entry, HardState, SnapshotMeta

CONFIGURATIONS = [Configuration((1,)), Configuration((1, 2), learners=(3,))]
CHANGES = [
    (),
    (Change(ADD_VOTER, 4),),
    (Change(ADD_LEARNER, 4),),
    # These lead to joint configurations.
    (Change(ADD_VOTER, 4), Change(ADD_LEARNER, 3), Change(REMOVE, 1)),
    (Change(ADD_VOTER, 4), Change(ADD_LEARNER, 1)),
    (Change(ADD_VOTER, 4), Change(REMOVE, 1)),
]


def after(configuration: Configuration, entries: list[Entry]) -> Configuration:
    changes = [decode_change(entry.data) for entry in entries if entry.kind == CONFIG]
    return reduce(apply_change, changes, configuration)


def test_survivor_becomes_the_only_server_and_keeps_even_its_uncommitted_entries() -> None:
    for first, changes, survivor in product(CONFIGURATIONS, CHANGES, range(1, 5)):
        data = encode_change(ConfigChange(changes))
        log = [Entry(6, 2, NORMAL, b"x", 60), Entry(7, 2, CONFIG, data, 70)] if changes else []
        snapshot = SnapshotMeta(5, 2, first, 50)
        recovered = Recovered(b"", HardState(3, 2, 5), snapshot, log)
        servers = {*first.servers, *(change.server_id for change in changes)}
        servers -= {1} if Change(REMOVE, 1) in changes else set()
        if survivor not in servers:
            with pytest.raises(InvalidRequest, match="not a member of its own cluster"):
                remove_others(recovered, survivor, lambda _: b"")
            continue
        others, write = remove_others(recovered, survivor, lambda _: b"context")
        assert others == sorted(servers - {survivor})
        added = write.entries if write else []
        assert after(first, log + added) == Configuration((survivor,)), (first, changes)
        assert (write is None) == (after(first, log) == Configuration((survivor,)))
        last = [snapshot, *log][-1]
        for index, entry in enumerate(added, last.index + 1):
            assert (entry.index, entry.term, entry.time) == (index, 4, last.time)
            change = decode_change(entry.data)
            assert change.context == (b"context" if change.changes else b"")
        if write:
            assert write.hard_state == HardState(4, 0, added[-1].index)
