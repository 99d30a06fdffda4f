"""Messages that report a member's busiest clients and key prefixes. etcd has no such messages."""

from typing import Final

from pyetcd.protocol.messages.message import INT64, UINT64
from pyetcd.protocol.messages.rare import RareMessage, field

# The fields of `TopRow` that are counts
FIGURES: Final = ("requests", "received_bytes", "sent_bytes", "watches", "leases")


class TopRequest(RareMessage):
    # How many path segments to use when grouping keys by prefix, or 0 for the default
    depth: int = field(1, INT64)


class TopRow(RareMessage):
    """The load from one client or prefix.

    Requests and bytes cover the last minute. Watches and leases are current counts.
    """

    user: str = field(1, str)
    host: str = field(2, str)
    # In a client row, the prefix that the client requests most often
    prefix: bytes = field(3, bytes)
    requests: int = field(4, INT64)
    received_bytes: int = field(5, INT64)
    sent_bytes: int = field(6, INT64)
    watches: int = field(7, INT64)
    leases: int = field(8, INT64)


class TopResponse(RareMessage):
    """The highest-ranking rows for each field in `FIGURES`, sorted by request count."""

    clients: list[TopRow] = field(1, [TopRow])
    prefixes: list[TopRow] = field(2, [TopRow])
    member_id: int = field(3, UINT64)
    # The cluster size. In a multi-member cluster, the rows cover only this member's clients.
    members: int = field(4, INT64)
