"""Faults: backups are restored, as a cluster beside the old one, or in place of a member."""

import asyncio
import json
import shutil
import sys
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import Final

from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.rpc import RangeRequest
from raft.sim.clock import Clock
from scripts.harness.deployment import DeployedMember, Deployment
from scripts.harness.processes import IMPORT_PATH, key_path
from scripts.harness.processes import Member as Process
from scripts.sim.records.v3 import ALL
from scripts.soak import checks
from scripts.soak.endpoints import Endpoint
from scripts.soak.faults import Fault, Scene
from scripts.soak.grpc_channel import Channels
from scripts.soak.http import NoAnswer
from scripts.soak.members import ADDED_SETTINGS, TOKEN
from scripts.soak.names import PEER_PORT, PORT, USER

# The restored cluster uses the same nodes.
NEW_PORT: Final = 3379
NEW_PEER_PORT: Final = 3380


async def restore(scene: Scene) -> None:
    """Save a backup under load, and start a second cluster with it."""
    directory = scene.cluster.members[0].directory / "restored"
    directory.mkdir()
    await scene.hold()
    writes, revision = dict(scene.writers.acknowledged), scene.v3.history.answered_revision
    file = await _save(scene, directory)
    saved_revision = json.loads(await _ctl("snapshot", "status", str(file), "-w", "json"))[
        "revision"
    ]
    scene.note(f"restore revision {saved_revision} and {len(writes)} writes")
    if saved_revision < revision:
        scene.problems.append(f"the backup lacks the revisions up to {revision}")
    members, endpoints = await asyncio.to_thread(_second_cluster, scene, directory)
    await asyncio.gather(*(_restore(file, member, members) for member in members))
    try:
        for member in members:
            member.start()
        await _check_v2(scene, endpoints[0], writes)
        await _check_v3(scene, endpoints, saved_revision)
    finally:
        for member in members:
            await asyncio.to_thread(member.close)
    shutil.rmtree(directory)


async def restore_one(scene: Scene) -> None:
    """Replace the directory of one member by a restored one. The others must refuse it."""
    directory = scene.cluster.members[0].directory
    file = await _save(scene, directory)
    member = await scene.cluster.follower()
    await asyncio.to_thread(member.process.kill)
    shutil.rmtree(member.process.data_dir)
    await _restore(file, member.process, [peer.process for peer in scene.cluster.members])
    scene.note(f"{member.name} starts with a directory of a new cluster")
    member.process.start()

    async def is_refused() -> bool:
        return "cluster ID mismatch" in member.process.log

    await scene.cluster.until(is_refused, f"{member.name} to be refused")
    await scene.hold()
    if await scene.cluster.serves(member):
        scene.problems.append(f"{member.name} works with a directory of a new cluster")
    await scene.cluster.replace(member)


async def _save(scene: Scene, directory: Path) -> Path:
    file = directory / "backup"
    file.unlink(missing_ok=True)
    endpoint = scene.choose().endpoint
    flags = ["--user", f"{USER}:{endpoint.password}"]
    if login := endpoint.credentials:
        flags = [
            f"--cacert={login.ca_file}",
            f"--cert={login.cert_file}",
            f"--key={login.key_file}",
        ]
    await _ctl("--endpoints", endpoint.url, *flags, "snapshot", "save", str(file))
    return file


async def _restore(file: Path, member: Process, peers: Iterable[Process]) -> None:
    """Write the data directory with which a member starts a new cluster."""
    token = member.variables().get("ETCD_INITIAL_CLUSTER_TOKEN", TOKEN)
    await _ctl(
        *("snapshot", "restore", str(file), f"--name={member.name}"),
        f"--data-dir={member.data_dir}",
        f"--initial-cluster={','.join(f'{peer.name}={peer.peer_url}' for peer in peers)}",
        f"--initial-cluster-token={token}",
    )


async def _ctl(*arguments: str) -> bytes:
    """Run pyetcdctl, and return its output."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "pyetcd.ctl", *arguments),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env={"PYTHONPATH": IMPORT_PATH},
    )
    output, errors = await process.communicate()
    assert process.returncode == 0, f"pyetcdctl {arguments}: {errors!r}"
    return output


def _second_cluster(scene: Scene, directory: Path) -> tuple[list[Process], list[Endpoint]]:
    """Prepare a cluster of the same kind as the first, on other ports of the same nodes."""
    old = {f"restored{member.node}": member for member in scene.cluster.members}
    hosts = {name: member.endpoint.host for name, member in old.items()}
    deployment = None
    if scene.cluster.deployment:
        ports = {
            f"{host}:{port}": new_port
            for host in (*hosts.values(), "0.0.0.0")
            for port, new_port in ((PORT, NEW_PORT), (PEER_PORT, NEW_PEER_PORT))
        }
        deployment = Deployment(directory, hosts, ports)
    members: list[Process] = []
    for name, host in hosts.items():
        command = scene.network.command(old[name].node, [sys.executable, "-m", "pyetcd"])
        member: Process
        if deployment:
            member = DeployedMember(name, deployment, command)
            member.environment |= ADDED_SETTINGS
        else:
            member = Process(name, directory, command)
            member.client_url = f"http://{host}:{NEW_PORT}"
            member.peer_url = f"http://{host}:{NEW_PEER_PORT}"
            member.flags = member.own_flags()
        member.environment["PYTHONPATH"] = IMPORT_PATH
        members.append(member)
    credentials = deployment.admin if deployment else None
    return members, [
        replace(endpoint, port=NEW_PORT, credentials=credentials)
        for endpoint in scene.cluster.endpoints
    ]


async def _check_v2(scene: Scene, endpoint: Endpoint, writes: dict[str, str]) -> None:
    """Check that all writes are there that were acknowledged before the backup."""
    path = key_path(f"{scene.root}/writes", recursive="true", quorum="true")
    found: dict[str, str] = {}

    async def is_read() -> bool:
        try:
            answer = await scene.cluster.http.request(endpoint, "GET", path)
        except NoAnswer:
            return False
        nodes = answer.json().get("node", {}).get("nodes", [])
        found.update({node["key"]: node["value"] for node in nodes})
        return answer.status == 200

    await scene.cluster.until(is_read, "the restored cluster")
    scene.problems += [f"restored: {problem}" for problem in checks.lost_writes(writes, found)]


async def _check_v3(scene: Scene, endpoints: list[Endpoint], revision: int) -> None:
    """Check all keys and values. Those with a lease may have expired."""
    channels = Channels(Clock(), endpoints, scene.random)
    try:
        await channels.log_in()
        found = (await channels.retry("KV.Range", RangeRequest(ALL, ALL))).kvs
    finally:
        await channels.close()
    expected = scene.v3.history.contents[revision].values()
    if _lasting(found) != _lasting(expected):
        scene.problems.append(f"the keys of revision {revision} are restored as {found}")


def _lasting(kvs: Iterable[KeyValue]) -> dict[bytes, bytes]:
    return {kv.key: kv.encode() for kv in kvs if not kv.lease}


FAULTS: Final = (
    Fault("restored cluster", restore),
    Fault("restored member", restore_one),
)
