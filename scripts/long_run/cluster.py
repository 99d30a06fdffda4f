"""Three members with the settings of `pyetcd init`, each in its own network namespace."""

import asyncio
import random
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from pyetcd.client import Client
from pyetcd.protocol.messages.maintenance import StatusRequest
from raft.sim.clock import Clock
from scripts.harness.credentials import Credentials
from scripts.harness.deployment import DeployedMember, Deployment
from scripts.harness.processes import COMMAND, Member
from scripts.harness.s3_server import BUCKET, s3_server
from scripts.soak.endpoints import Endpoint
from scripts.soak.grpc_channel import Channels
from scripts.soak.members import RECOVERY_SECONDS
from scripts.soak.names import PASSWORD
from scripts.soak.namespaces import CLIENTS, Network, address, host_name

NODES: Final = (11, 12, 13)
S3_PORT: Final = 8333
# The user of the load, who is identified by a certificate and can access only `PREFIX`.
API_SERVER: Final = "apiserver"
PREFIX: Final = b"/registry/"
# With the default schedule, the first backup would not be deleted for a day.
FLAGS: Final = ("--backup-interval=2m", "--max-backups=3")


class Cluster:
    """Members with mutual TLS, authentication and a shared backup directory."""

    def __init__(self, directory: Path, network: Network) -> None:
        self.network = network
        self.backups = directory / "backups"
        self.backups.mkdir()
        self.can_back_up = True
        network.publish_names(directory)
        nodes = {f"infra{number}": node for number, node in enumerate(NODES)}
        deployment = Deployment(directory, {name: host_name(node) for name, node in nodes.items()})
        self.admin = deployment.admin
        self.api_server = deployment.add_client(API_SERVER)
        self.members: list[Member] = [
            DeployedMember(name, deployment, network.command(node, COMMAND))
            for name, node in nodes.items()
        ]
        for member in self.members:
            member.flags += FLAGS
            member.environment["ETCD_BACKUP_DIR"] = str(self.backups)

    @contextmanager
    def refusing_bucket(self) -> Iterator[None]:
        """Send the backups to an S3 server that rejects the key, which each member must log."""
        self.can_back_up = False
        for member in self.members:
            member.environment["ETCD_BACKUP_DIR"] = f"s3://{BUCKET}/long-run"
            member.environment["AWS_ACCESS_KEY_ID"] = "revoked"
            # Otherwise, a new cluster waits until it can see that the bucket is empty.
            member.environment["ETCD_IF_BACKUPS_EXIST"] = "ignore"
        with s3_server(self.backups.with_name("s3"), S3_PORT, host=address(CLIENTS)):
            yield
        for member in self.members:
            assert "InvalidAccessKeyId" in member.log, f"{member.name} has logged no refusal"

    def connect(self, credentials: Credentials) -> Channels:
        """Return gRPC channels to all members."""
        members = [Endpoint(host_name(node), credentials=credentials) for node in NODES]
        return Channels(Clock(), members, random.Random())

    async def start(self) -> None:
        """Start all members, and wait until they are healthy."""
        for member in self.members:
            member.start()
        await self.wait_healthy()

    async def wait_healthy(self) -> None:
        """Raises AssertionError if a member has exited or does not recover."""
        for member in self.members:
            await asyncio.to_thread(member.wait_serving)

    def add_api_server(self) -> None:
        with Client([member.client_url for member in self.members], tls=self.admin.tls) as client:
            client.user_add(API_SERVER, PASSWORD)
            client.role_add(API_SERVER)
            client.user_grant_role(API_SERVER, API_SERVER)
            client.role_grant_permission(API_SERVER, "readwrite", PREFIX.decode(), prefix=True)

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
        for member in self.members:
            self.backups.with_name(member.data_dir.name).rename(member.data_dir)
        await self.start()

    def _snapshot_command(self, name: str, *flags: str) -> None:
        pyetcdctl = Path(sys.executable).with_name("pyetcdctl")
        subprocess.run(
            [pyetcdctl, "snapshot", name, self.backups, *flags], cwd=self.backups.parent, check=True
        )

    def close(self) -> None:
        for member in self.members:
            member.close()
