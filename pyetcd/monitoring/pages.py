"""The client and peer endpoints that are not specific to an API version.

Their paths and responses match etcd 2.3.8.
"""

import json
import sys
from datetime import UTC, datetime

from pyetcd.base.parsers.redaction import redacted_command_line
from pyetcd.base.system.process import descriptor_limit
from pyetcd.http import JSON_HEAD, TEXT_PLAIN, Request
from pyetcd.protocol.v2_errors import go_escapes
from pyetcd.server.cluster.cluster_version import cluster_version
from pyetcd.server.cluster.peer_pages import ROOT_PASSWORD_HEADER
from pyetcd.server.server import MemberServer
from pyetcd.version import ETCD_VERSION


class Pages:
    def __init__(self, server: MemberServer) -> None:
        self._server = server

    def version(self, request: Request) -> None:
        cluster = self._server.cluster
        versions = {
            "etcdserver": ETCD_VERSION,
            "etcdcluster": cluster_version(cluster),
            "storage": cluster.version or "unknown",
        }
        request.respond(200, JSON_HEAD, json.dumps(versions, separators=(",", ":")).encode())

    def members(self, request: Request) -> None:
        """Serve `/members`, from which joining members learn the membership."""
        cluster = self._server.cluster
        head = JSON_HEAD + b"X-Etcd-Cluster-Id: %x\r\n" % cluster.id
        if not cluster.client_urls() and self._server.config.root_password:
            head += ROOT_PASSWORD_HEADER
        request.respond(200, head, cluster.peer_members_json())

    def probing(self, request: Request) -> None:
        """Serve `/raft/probing` exactly as etcd does, because monitoring systems may parse it."""
        now = datetime.fromtimestamp(self._server.wall_clock() / 1e9, UTC)
        text = f'{{"OK":true,"Now":"{now:%Y-%m-%dT%H:%M:%S.%fZ}"}}\n'
        request.respond(200, TEXT_PLAIN, text.encode())

    def variables(self, request: Request) -> None:
        """Serve `/debug/vars` with etcd's variables, except for Go's memory statistics."""
        variables = {
            "cmdline": redacted_command_line(sys.argv),
            "file_descriptor_limit": descriptor_limit(),
            "raft.status": self._raft_status(),
        }
        lines = (f"{json.dumps(name)}: {json.dumps(value)}" for name, value in variables.items())
        body = go_escapes("{\n" + ",\n".join(lines) + "\n}\n").encode()
        request.respond(200, b"Content-Type: application/json; charset=utf-8\r\n", body)

    def _raft_status(self) -> dict[str, object]:
        status = self._server.node.core.status()
        followers = sorted(status.followers.items())
        return {
            "id": f"{self._server.member_id:x}",
            "term": status.term,
            "vote": f"{status.vote:x}",
            "commit": status.commit_index,
            "lead": f"{status.leader:x}",
            "raftState": f"State{status.role.title().replace('_', '')}",
            "progress": {
                f"{follower:x}": {
                    "match": progress.match_index,
                    "next": progress.next_index,
                    "state": f"ProgressState{progress.state.value.capitalize()}",
                }
                for follower, progress in followers
            },
        }
