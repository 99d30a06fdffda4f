"""A simulated cluster with authentication enabled."""

from dataclasses import dataclass
from typing import Any

from pyetcd.protocol.messages.auth import Permission, Type
from pyetcd.protocol.messages.auth_service import (
    AuthEnableRequest,
    AuthenticateRequest,
    AuthRoleAddRequest,
    AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest,
    AuthUserAddRequest,
    AuthUserGrantRoleRequest,
)
from pyetcd.v3.methods import BY_REQUEST
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client

REVOCATION = AuthRoleRevokePermissionRequest("r", b"a")
LOGINS = ("token", "certificate", "both")


@dataclass
class Secured:
    """A cluster with auth, where alice may read and write the key `a`."""

    cluster: SimulatedCluster
    client: Client
    root: str
    alice: str

    def credentials(self, login: str) -> dict[str, str]:
        """Return how alice identifies herself. Her token overrides even root's certificate."""
        name = {"token": "", "certificate": "alice", "both": "root"}[login]
        return {"token": "" if login == "certificate" else self.alice, "common_name": name}

    def as_root(self, request: Any) -> Any:
        return self.client.ask(BY_REQUEST[type(request)].name, request, token=self.root)


def secured(servers: int = 1, **limits: Any) -> Secured:
    cluster = SimulatedCluster(servers)
    client = Client(cluster, cluster.leader, **limits)
    permission = Permission(Type.READWRITE, b"a")
    for name, request in (
        ("UserAdd", AuthUserAddRequest("root", "pw")),
        ("UserGrantRole", AuthUserGrantRoleRequest("root", "root")),
        ("UserAdd", AuthUserAddRequest("alice", "pw")),
        ("RoleAdd", AuthRoleAddRequest("r")),
        ("UserGrantRole", AuthUserGrantRoleRequest("alice", "r")),
        ("RoleGrantPermission", AuthRoleGrantPermissionRequest("r", permission)),
        ("AuthEnable", AuthEnableRequest()),
    ):
        assert client.ask(f"Auth.{name}", request).header.revision == 1
    return Secured(cluster, client, authenticate(client, "root"), authenticate(client, "alice"))


def authenticate(client: Client, user: str, password: str = "pw") -> Any:
    """Return a token, or an error."""
    response = client.ask("Auth.Authenticate", AuthenticateRequest(user, password))
    return response if isinstance(response, tuple) else response.token
