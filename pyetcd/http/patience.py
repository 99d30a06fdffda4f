"""Tells which HTTP clients must be kept waiting by a member that cannot serve.

etcd stays silent until a request times out, and clients such as Patroni change members only after
such a silence. An early error would keep them on the member, so only the clients that are known to
fail over get one.
"""

from typing import Final

# Our own clients, and browsers, which run the web UI
_IMPATIENT_AGENTS: Final = (b"pyetcd", b"Mozilla/")
# Nearly every HTTP library sends one of these, but our clients of releases 1.2 to 1.6 send none.
_USUAL_HEADERS: Final = frozenset((b"user-agent", b"accept", b"accept-encoding"))


def is_patient(headers: tuple[tuple[bytes, bytes], ...]) -> bool:
    """Return whether a request with these headers waits for its whole timeout."""
    values = dict(headers)
    agent = values.get(b"user-agent", b"")
    return not (
        values.get(b"grpc-metadata-hasleader") == b"true"
        or agent.startswith(_IMPATIENT_AGENTS)
        or _USUAL_HEADERS.isdisjoint(values)
        # A write from our client of release 1.1
        or (b"aiohttp" in agent and b"expect" in values)
    )
