"""Request IDs, which use the same layout as etcd's."""

from struct import Struct
from typing import Final

_unpack_uint64: Final = Struct(">Q").unpack_from
# msgpack's type byte for a uint64. The member ID prefix makes request IDs large enough to need it.
_UINT64_TAG: Final = 0xCF


class RequestIds:
    """Generates request IDs that are unique to this member, even across restarts.

    An ID consists of 2 bytes of the member ID and a 6-byte counter.
    """

    __slots__ = ("_counter", "_prefix")

    def __init__(self, member: int, first: int) -> None:
        """`first` seeds the counter. Use a random value, as a timestamp could recur on restart."""
        self._prefix = (member & 0xFFFF) << 48
        self._counter = first

    def next(self) -> int:
        """Return a new, nonzero ID."""
        self._counter += 1
        return self.newest

    @property
    def newest(self) -> int:
        """The most recent ID. IDs increase until the counter wraps, which takes years."""
        return self._prefix | (self._counter & 0xFFFF_FFFF_FFFF)


def peek_request_id(data: bytes) -> int:
    """Read an encoded command's request ID without decoding the rest. Return 0 on failure.

    The result is arbitrary for data that did not come from `commands.encode`, so callers must also
    compare `data` with the data of the request that has this ID.
    """
    if len(data) < 11 or data[2] != _UINT64_TAG:
        return 0
    request_id: int = _unpack_uint64(data, 3)[0]
    return request_id
