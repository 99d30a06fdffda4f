"""Saves a store as a database of etcd in memory."""

from collections.abc import Iterable

from pyetcd.base.bbolt import Database
from pyetcd.server.cluster.membership import Member, Membership
from pyetcd.v3.machine.database import (
    DatabaseFile,
)
from pyetcd.v3.machine.users import V3Auth
from pyetcd.v3.store import Store

CLUSTER = Membership(1, {0xA: Member(0xA, "a", ("http://a:1",))}, {0xB})


def opened(chunks: Iterable[bytes]) -> Database:
    data = b"".join(chunks)
    return Database(lambda at, size: data[at : at + size], len(data))


def saved(store: Store, auth: V3Auth | None = None) -> Database:
    frozen = store.freeze()
    file = DatabaseFile(frozen, auth or V3Auth(), CLUSTER, raft_index=12, term=3)
    for _ in file.prepare():
        pass
    frozen.pin.release()
    return opened(file.chunks())
