"""Three members of pyetcd or etcd, in the network namespaces of the fault tests."""

import socket
import time
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final

from pyetcd.client import tls_context
from pyetcd.testing.certificates import Authority
from scripts.harness.processes import NO_ANSWER, Cluster, Member, request, wait_for
from scripts.soak.names import PEER_PORT
from scripts.soak.namespaces import CLIENTS, Network, address
from scripts.soak.switch import CUT

NODES: Final = (11, 12, 13)
PASSWORD: Final = "secret"
# How much an outage may differ from its intended length
TOLERANCE_SECONDS: Final = 0.5


class Disturbed(Exception):
    """The trial is not comparable with others, usually because the machine is too busy."""


class Testbed:
    """A cluster that clients can always reach. Creating it moves this process to their network."""

    def __init__(self, command: list[str], directory: Path) -> None:
        self.network = Network([CLIENTS, *NODES])
        self._cluster = Cluster(directory, size=len(NODES), command=command)
        # After `start`, the first one is the leader.
        self.members = self._cluster.members
        self._nodes = dict(zip(self.members, NODES, strict=True))
        for member, node in self._nodes.items():
            self.network.place(member, node)
        # What the drivers need to know, apart from the URLs
        self.variables: dict[str, str] = {}
        # How long new processes take until they listen, by how many start together
        self._startup_seconds: dict[int, float] = {}

    def start(self, *, is_secure: bool) -> None:
        """Start the cluster, with TLS and passwords if `is_secure`."""
        flags = self._set_up_tls() if is_secure else []
        for member in self.members:
            member.set_cluster(self.members, "new", self._cluster.token, flags)
        for group in self.members[:1], self.members[1:]:
            self._startup_seconds[len(group)] = self._time_start(group)
        self._cluster.start()
        self.members.sort(key=self.is_leader, reverse=True)
        statuses = [self.call(member, "maintenance/status") for member in self.members]
        self.variables["MEMBER_IDS"] = ",".join(
            status["header"]["member_id"] for status in statuses
        )
        if is_secure:
            self._enable_auth()

    def is_leader(self, member: Member) -> bool:
        status = self.call(member, "maintenance/status")
        return status.get("leader") == status["header"]["member_id"]

    def bring_back(self, members: list[Member], seconds: float) -> None:
        """Start members so that they listen after `seconds`, with any server. Raises Disturbed."""
        delay = max(0, seconds - self._startup_seconds[len(members)])
        time.sleep(delay)
        outage = delay + self._time_start(members)
        if abs(outage - seconds) > TOLERANCE_SECONDS:
            raise Disturbed(f"an outage lasted {outage:.1f} s instead of {seconds} s")

    def cut(self, member: Member, peers: list[Member]) -> None:
        """Drop all packets between a member and some of its peers."""
        near, far = [self._nodes[member]], [self._nodes[peer] for peer in peers]
        self.network.set(near, far, CUT)
        self.network.set(far, near, CUT)
        self.network.apply()

    def call(self, member: Member, method: str, **fields: object) -> Any:
        """Call a v3 method as root until it succeeds, and return the response."""

        def post(path: str, body: object, token: str = "") -> Any:
            url = f"{member.client_url}/v3/{path}"
            response = request(url, "POST", body=body, seconds=5, tls=member.tls, token=token)
            if response.status != HTTPStatus.OK:
                raise ConnectionError(response.body)
            return response.json()

        def attempt() -> Any:
            try:
                if "PASSWORD" not in self.variables:
                    return post(method, fields)
                login = post("auth/authenticate", {"name": "root", "password": PASSWORD})
                return post(method, fields, login["token"])
            except NO_ANSWER:
                return None

        return wait_for(attempt, what=f"{method} on {member.name}")

    def _time_start(self, members: list[Member]) -> float:
        def is_listening(member: Member) -> bool:
            assert member.running, member.log_end()
            with socket.socket() as probe:
                return probe.connect_ex((address(self._nodes[member]), PEER_PORT)) == 0

        began = time.monotonic()
        for member in members:
            member.start()
        wait_for(lambda: all(map(is_listening, members)), what="the members to listen")
        return time.monotonic() - began

    def _set_up_tls(self) -> list[str]:
        """Change all URLs to https, and return the members' flags."""
        authority = Authority(self._cluster.directory)
        cert, key = authority.issue("member", *map(address, NODES))
        self.variables["CA_FILE"] = authority.path
        for member in self.members:
            member.tls = tls_context(ca_file=authority.path)
            member.client_url = member.client_url.replace("http:", "https:")
            member.peer_url = member.peer_url.replace("http:", "https:")
        return [
            f"--cert-file={cert}",
            f"--key-file={key}",
            f"--peer-cert-file={cert}",
            f"--peer-key-file={key}",
            f"--peer-trusted-ca-file={authority.path}",
            # All members share the machine's cores, so logins must not keep them busy.
            "--bcrypt-cost=4",
        ]

    def _enable_auth(self) -> None:
        leader = self.members[0]
        self.call(leader, "auth/user/add", name="root", password=PASSWORD)
        self.call(leader, "auth/role/add", name="root")
        self.call(leader, "auth/user/grant", user="root", role="root")
        if leader.get("/").status != HTTPStatus.NOT_FOUND:
            leader.request(
                "PUT", "/v2/auth/users/root", body={"user": "root", "password": PASSWORD}
            )
            response = leader.request("PUT", "/v2/auth/enable")
            assert response.status == HTTPStatus.OK, f"cannot enable v2 auth: {response.body!r}"
        self.call(leader, "auth/enable")
        self.variables["PASSWORD"] = PASSWORD
