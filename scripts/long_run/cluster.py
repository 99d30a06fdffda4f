"""Three members that are configured for production, each in its own network namespace."""

import asyncio
import random
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

import grpc

from pyetcd.client import Client, tls_context
from pyetcd.testing.certificates import Authority
from pyetcd.v3.messages.maintenance import StatusRequest
from raft.sim.clock import Clock
from scripts.harness.processes import Member
from scripts.soak.grpc_channel import Channels
from scripts.soak.members import RECOVERY_SECONDS
from scripts.soak.names import PASSWORD, USER
from scripts.soak.namespaces import Network, address

NODES: Final = (11, 12, 13)
HOSTS: Final = [address(node) for node in NODES]
# The user of the load, who is identified by a certificate and can access only `PREFIX`.
API_SERVER: Final = "apiserver"
PREFIX: Final = b"/registry/"
FLAGS: Final = (
    "--enable-v2=false",
    # With the default schedule, the first backup would not be deleted for a day.
    "--backup-interval=2m",
    "--max-backups=3",
)


class Cluster:
    """Members with mutual TLS, authentication and a shared backup directory."""

    def __init__(self, directory: Path, network: Network) -> None:
        self.network = network
        self.backups = directory / "backups"
        self.backups.mkdir()
        self._authority = Authority(directory)
        cert, key = self._client_files = self._authority.issue(API_SERVER)
        self._tls = tls_context(ca_file=self._authority.path, cert_file=cert, key_file=key)
        self.members = [self._new_member(node, directory) for node in NODES]
        cert, key = self._authority.issue("member", *HOSTS)
        flags = [*FLAGS, f"--backup-dir={self.backups}"]
        for port in ("--", "--peer-"):
            flags += [f"{port}cert-file={cert}", f"{port}key-file={key}"]
            flags += [f"{port}trusted-ca-file={self._authority.path}", f"{port}client-cert-auth"]
        for member in self.members:
            member.set_cluster(self.members, "auto", "long-run", flags)

    def _new_member(self, node: int, directory: Path) -> Member:
        member = Member(f"infra{NODES.index(node)}", directory)
        self.network.place(member, node, "https")
        member.tls = self._tls
        return member

    def connect(self) -> Channels:
        """Return gRPC channels to all members, with the API server's certificate."""
        cert, key = self._client_files
        files = [Path(path).read_bytes() for path in (self._authority.path, key, cert)]
        return Channels(Clock(), HOSTS, random.Random(), tls=grpc.ssl_channel_credentials(*files))

    async def start(self) -> None:
        """Start all members, and wait until they are healthy."""
        for member in self.members:
            member.start()
        await self.wait_healthy()

    async def wait_healthy(self) -> None:
        """Raises AssertionError if a member has exited or does not recover."""
        for member in self.members:
            await asyncio.to_thread(member.wait_serving)

    def enable_auth(self) -> None:
        with Client([member.client_url for member in self.members], tls=self._tls) as client:
            for user in (USER, API_SERVER):
                client.user_add(user, PASSWORD)
                client.role_add(user)
                client.user_grant_role(user, user)
            client.role_grant_permission(API_SERVER, "readwrite", PREFIX.decode(), prefix=True)
            client.auth_enable()

    async def leader(self, channels: Channels) -> Member:
        async with asyncio.timeout(RECOVERY_SECONDS):
            while True:
                for member, channel in zip(self.members, channels.all, strict=True):
                    status = await channels.retry("Maintenance.Status", StatusRequest(), channel)
                    if status.leader == status.header.member_id:
                        return member

    async def restore(self) -> None:
        """Kill all members, delete their data, and restore them from the backups."""
        self.close()
        for member in self.members:
            shutil.rmtree(member.data_dir)
        peers = ",".join(f"{peer.name}={peer.peer_url}" for peer in self.members)
        self._snapshot_command("status")
        self._snapshot_command("restore", f"--initial-cluster={peers}")
        await self.start()

    def _snapshot_command(self, name: str, *flags: str) -> None:
        pyetcdctl = Path(sys.executable).with_name("pyetcdctl")
        subprocess.run(
            [pyetcdctl, "snapshot", name, self.backups, *flags], cwd=self.backups.parent, check=True
        )

    def close(self) -> None:
        for member in self.members:
            member.close()
