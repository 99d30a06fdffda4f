"""Recognizes client libraries by their headers, for the few rules that differ between them.

Any client can send any header, so no permission may depend on these functions.
"""

from typing import Final

# Our own clients, and browsers, which run the web UI
_IMPATIENT_AGENTS: Final = (b"pyetcd", b"Mozilla/")


def is_patient(headers: tuple[tuple[bytes, bytes], ...]) -> bool:
    """Return whether a request with these headers waits for its whole timeout.

    etcd stays silent until a request times out, and clients such as Patroni change members only
    after such a silence. An early error would keep them on a member that cannot serve, so only the
    HTTP clients that are known to fail over get one.
    """
    values = dict(headers)
    agent = values.get(b"user-agent", b"")
    return not (
        values.get(b"grpc-metadata-hasleader") == b"true" or agent.startswith(_IMPATIENT_AGENTS)
    )


def is_own(user_agent: str) -> bool:
    """Return whether a v3 call is from our own clients, whose metadata has no user agent."""
    return user_agent == ""


def is_go(user_agent: str) -> bool:
    return "grpc-go" in user_agent


def renews_on_timer(user_agent: str, *, needs_leader: bool) -> bool:
    """Return whether a library sends all but the first lease renewal of a stream on a timer.

    The first one may be a call of `KeepAliveOnce`, for which these libraries open a new stream.
    """
    return "grpc-node" in user_agent or (
        needs_leader and (is_go(user_agent) or "grpc-java" in user_agent)
    )
