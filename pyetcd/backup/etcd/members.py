"""Tells which of the logged additions of members etcd has rejected.

etcd logs a membership change first, and validates it only when it applies it.
"""

import json

from pyetcd.backup.etcd.v2 import REMOVE, UPDATE
from pyetcd.base.bbolt import Database
from pyetcd.protocol.messages.storage import MemberChange


class SavedMembers:
    """The members in a database that has applied the log up to the entry `applied`."""

    def __init__(self, database: Database | None, applied: int) -> None:
        current = dict(database.rows(b"members")) if database is not None else {}
        removed = dict(database.rows(b"members_removed")) if database is not None else {}
        self._applied = applied if current else 0
        self._accepted = {int(name, 16) for name in (*current, *removed)}
        self._urls = {int(name, 16): _peer_urls(text) for name, text in current.items()}

    def rejects(self, change: MemberChange, raft_index: int) -> bool:
        """Return whether a change certainly had no effect. Pass all changes in order."""
        is_applied = raft_index <= self._applied
        if change.type in (REMOVE, UPDATE):
            if not is_applied:
                self._urls.pop(change.nodeID, None)
            return False
        if change.nodeID in self._accepted:
            return False
        return is_applied or any(urls & _peer_urls(change.context) for urls in self._urls.values())


def _peer_urls(member: bytes) -> set[str]:
    match json.loads(member or b"{}"):
        case {"peerURLs": [*urls]}:
            return set(map(str, urls))
        case _:
            return set()
