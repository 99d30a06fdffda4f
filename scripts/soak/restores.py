"""Faults: backups are restored, as a cluster beside the old one, or in place of a member."""

import asyncio
import json
import shutil
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from pyetcd.sim.records.v3 import ALL
from pyetcd.v3.messages.kv import KeyValue
from pyetcd.v3.messages.rpc import RangeRequest
from raft.sim.clock import Clock
from scripts.harness.processes import IMPORT_PATH, key_path
from scripts.harness.processes import Member as Process
from scripts.soak import checks
from scripts.soak.faults import Fault, Scene
from scripts.soak.grpc_channel import Channels
from scripts.soak.http import NoAnswer, ask_once
from scripts.soak.names import PASSWORD, PORT, USER
from scripts.soak.namespaces import address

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
    members = [_member(scene, node, directory) for node in scene.cluster.nodes]
    urls = ",".join(f"{peer.name}={peer.peer_url}" for peer in members)
    flags = ["--initial-cluster", urls, "--initial-cluster-token", "restored"]
    await _ctl("snapshot", "restore", str(file), "--data-dir", str(directory), *flags)
    try:
        for member in members:
            member.start()
        await _check_v2(scene, writes)
        await _check_v3(scene, saved_revision)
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
    flags = member.process.flags
    names = ("-name", "-data-dir", "-initial-cluster", "-initial-cluster-token")
    same = [text for name in names for text in (f"-{name}", flags[flags.index(name) + 1])]
    await _ctl("snapshot", "restore", str(file), *same)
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
    endpoint = f"{scene.choose().host}:{PORT}"
    await _ctl(
        "--endpoints", endpoint, "--user", f"{USER}:{PASSWORD}", "snapshot", "save", str(file)
    )
    return file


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


def _member(scene: Scene, node: int, directory: Path) -> Process:
    member = Process(f"restored{node}", directory)
    member.client_url = f"http://{address(node)}:{NEW_PORT}"
    member.peer_url = f"http://{address(node)}:{NEW_PEER_PORT}"
    member.flags = member.own_flags()
    member.command = scene.network.command(node, [sys.executable, "-m", "pyetcd"])
    member.environment = {"PYTHONPATH": IMPORT_PATH}
    return member


async def _check_v2(scene: Scene, writes: dict[str, str]) -> None:
    """Check that all writes are there that were acknowledged before the backup."""
    path = key_path(f"{scene.root}/writes", recursive="true", quorum="true")
    found: dict[str, str] = {}

    async def is_read() -> bool:
        try:
            answer = await ask_once(scene.cluster.members[0].host, "GET", path, port=NEW_PORT)
        except NoAnswer:
            return False
        nodes = answer.json().get("node", {}).get("nodes", [])
        found.update({node["key"]: node["value"] for node in nodes})
        return answer.status == 200

    await scene.cluster.until(is_read, "the restored cluster")
    scene.problems += [f"restored: {problem}" for problem in checks.lost_writes(writes, found)]


async def _check_v3(scene: Scene, revision: int) -> None:
    """Check all keys and values. Those with a lease may have expired."""
    hosts = [address(node) for node in scene.cluster.nodes]
    channels = Channels(Clock(), hosts, scene.random, NEW_PORT)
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
