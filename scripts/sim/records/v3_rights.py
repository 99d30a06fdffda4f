"""A model of a v3 user's permissions over time, independent of the production code.

A request may take effect at any time while it is in flight, so its result only has to match the
permissions that were in effect at some point in that interval.
"""

from typing import Final, NamedTuple

from pyetcd.protocol.messages.auth import Type
from pyetcd.v3.machine.users import V3Auth
from raft.sim import Unsafe

USER: Final = "alice"
# The range of keys that only `USER` writes
PRIVATE: Final = (b"private/", b"private0")


class Access(NamedTuple):
    """What `USER` may do with the private keys."""

    read: bool = True
    write: bool = True

    @staticmethod
    def of(auth: V3Auth) -> Access:
        if not auth.enabled:
            return Access()
        roles = auth.users[USER].roles if USER in auth.users else ()
        kinds = {permission.kind for role in roles for permission in auth.roles.get(role, ())}
        both = Type.READWRITE in kinds
        return Access(read=both or Type.READ in kinds, write=both or Type.WRITE in kinds)


class V3Rights:
    """The history of `USER`'s permissions. Changes are numbered consecutively from 0."""

    def __init__(self) -> None:
        # For each change, the store's revision at that time and the resulting access.
        self._changes = [(0, Access())]
        self._raft_index = 0

    def learn(self, raft_index: int, revision: int, auth: V3Auth) -> None:
        """Record the permissions in `auth`, unless the history has already reached `raft_index`."""
        if raft_index > self._raft_index:
            self._raft_index = raft_index
            access = Access.of(auth)
            if access != self._changes[-1][1]:
                self._changes.append((revision, access))

    @property
    def last_change(self) -> int:
        """The sequence number of the latest change. Every new request must observe this change."""
        return len(self._changes) - 1

    def change_before(self, revision: int) -> int:
        """Return the sequence number of the last change made before `revision` was written."""
        numbers = range(len(self._changes))
        return max(number for number in numbers if self._changes[number][0] < revision)

    def require(self, first: int, *, write: bool = False, permitted: bool) -> None:
        """Check a request's outcome against the permissions in effect since change `first`.

        `permitted` says whether the request was allowed, and `write` whether it was a write. Raises
        Unsafe if the permissions never matched that outcome.
        """
        accesses = [access for _, access in self._changes[first:]]
        if all((access.write if write else access.read) != permitted for access in accesses):
            done = "permitted" if permitted else "refused"
            raise Unsafe(f"a {'write' if write else 'read'} was {done}, but {USER} had {accesses}")
