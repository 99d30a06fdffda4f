"""Serves `/rollback`, which reports whether the cluster can roll back to the previous release.

The result is based on the replicated `UsedFeature`, so any member that has caught up with the log
can provide it, even if the other members are down or run a different release.
"""

import json
import re
from functools import partial
from typing import Final

from pyetcd.http import JSON_HEAD, Request
from pyetcd.protocol.v2_errors import EtcdError, RaftInternal
from pyetcd.server.server import MemberServer
from pyetcd.version import (
    PREVIOUS_COMMAND_VERSION,
    PREVIOUS_RELEASE,
    VERSION,
    major_minor,
    version_key,
)

# How long to wait for a quorum: longer than an election, shorter than pyetcdctl's default timeout
QUORUM_SECONDS: Final = 3.0
_RELEASE: Final = re.compile(r"\d{1,9}\.\d{1,9}\.\S*")


class RollbackPage:
    def __init__(self, server: MemberServer) -> None:
        self._server = server

    def get(self, request: Request) -> None:
        """Respond once this member has applied all committed entries, or after a timeout."""
        respond = partial(self._respond, request)
        self._server.call_later(QUORUM_SECONDS, partial(respond, RaftInternal("timeout")))
        self._server.read_index(respond)

    def _respond(self, request: Request, error: EtcdError | None) -> None:
        if request.answered:
            return
        server = self._server
        members = sorted(server.cluster.in_order(), key=lambda member: member.name)
        versions = [self._version_of(member.id) for member in members]
        release, understood = PREVIOUS_RELEASE, PREVIOUS_COMMAND_VERSION
        feature = server.cluster.used_feature
        if any(version_key(version)[:2] > version_key(VERSION)[:2] for version in versions):
            # A peer runs a newer release, so a rollback would return to this member's release. That
            # release clearly understands every entry that this member has already applied.
            release, understood = major_minor(VERSION), server.cluster.used_version
        status, reason = "possible", ""
        if feature is not None and feature.version > understood:
            status, reason = "impossible", feature.describe()
        elif error is not None:
            status, reason = "unknown", f"{server.name} has no quorum, so it may lack recent writes"
        content = {
            "status": status,
            "release": release,
            "reason": reason,
            "members": [
                {"id": f"{member.id:x}", "name": member.name, "version": version}
                for member, version in zip(members, versions, strict=True)
            ],
            "member": server.name,
            "member_id": f"{server.member_id:x}",
        }
        request.respond(200, JSON_HEAD, json.dumps(content).encode())

    def _version_of(self, member_id: int) -> str:
        """Return the version that a member runs, or "" if it is not connected."""
        transport = self._server.transport
        if member_id == self._server.member_id:
            return VERSION
        found = _RELEASE.match(transport.introduction(member_id))
        return found[0] if found and transport.hears(member_id) else ""
