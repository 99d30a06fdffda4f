"""Brings a member's users up to date for an administrative call that needs no quorum.

A member that lags would otherwise obey a former administrator. However, operators need calls such
as snapshots and hashes most when the quorum is lost, and then the last known users must do. Calls
that change the cluster never use this module: they wait for a read index, or fail.
"""

from typing import Final

from pyetcd.base.scheduler import Client
from pyetcd.protocol.v2_errors import EtcdError
from pyetcd.server.requests.proposals import SWEEP_SECONDS, ReadDone
from pyetcd.server.server import MemberServer
from pyetcd.server.serving import NO_LEADER, NO_PROGRESS

# How long a call waits for a quorum, which is well within the timeout of etcdctl
_WAIT_SECONDS: Final = 2.0


def may_use_known_users(server: MemberServer) -> bool:
    """Return whether a member that has failed to catch up may serve such a call anyway."""
    has_auth = any(state.auth_revision for state in server.applier.states)
    return not has_auth or bool(server.reasons((NO_LEADER, NO_PROGRESS)))


def update_users(
    server: MemberServer, done: ReadDone, client: Client, request: object = None
) -> None:
    """Call `done` with None once the caller can be checked, or with the error for the call."""
    if server.reasons((NO_LEADER,)) and server.pending.outage_seconds > _WAIT_SECONDS:
        done(None)
        return
    waiting = [done]

    def finish(error: EtcdError | None) -> None:
        if waiting:
            waiting.pop()(None if may_use_known_users(server) else error)

    def stop_waiting() -> None:
        if may_use_known_users(server):
            finish(None)
        elif waiting:
            server.call_later(SWEEP_SECONDS, stop_waiting)

    server.read_index(finish, client, request)
    server.call_later(_WAIT_SECONDS, stop_waiting)
