"""Alarms and snapshots."""

import asyncio
import hashlib
import json
import os
import subprocess
import urllib.request
from base64 import b64encode
from pathlib import Path
from typing import Any

import pytest

from pyetcd.client import Alarm, AsyncClient, Client, Refused, Unavailable
from pyetcd.client.cleanup import cancel_all
from pyetcd.client.endpoints import Ranked
from pyetcd.testing import Cluster, Server
from scripts.harness.processes import wait_for
from scripts.harness.real_etcd import ETCDUTL
from tests.pyetcd.client.v2.fake_member import FakeMember


@pytest.mark.slow
def test_alarm_is_listed_until_it_is_disarmed(any_client: Client, any_server: Server) -> None:
    assert any_client.alarm_list() == any_client.alarm_disarm() == ()
    member = any_client.status().member_id
    fields = {"action": "ACTIVATE", "memberID": str(member), "alarm": "NOSPACE"}
    urllib.request.urlopen(
        f"{any_server.url}/v3/maintenance/alarm", json.dumps(fields).encode()
    ).close()
    with pytest.raises(Refused, match="database space exceeded"):
        any_client.put("k", "v")
    assert any_client.alarm_list() == any_client.alarm_disarm() == (Alarm(member, "NOSPACE"),)
    assert any_client.alarm_list() == ()
    any_client.put("k", "v")


@pytest.mark.slow
def test_etcdutl_restores_a_saved_snapshot(any_client: Client, tmp_path: Path) -> None:
    revision = any_client.put("k", bytes(200_000))
    path = tmp_path / "backup.db"
    path.write_text("older")
    assert any_client.namespace("n/").snapshot_save(path) == path.stat().st_size
    assert [*tmp_path.iterdir()] == [path]
    assert path.stat().st_mode & 0o777 == 0o600
    etcdutl = [ETCDUTL, "snapshot"]
    status = subprocess.check_output([*etcdutl, "status", path, "-w", "json"])
    assert json.loads(status)["revision"] == revision
    subprocess.run(
        [*etcdutl, "restore", path, "--data-dir", tmp_path / "restored"],
        capture_output=True,
        check=True,
    )


@pytest.mark.slow
def test_member_without_a_leader_does_not_supply_an_outdated_snapshot(tmp_path: Path) -> None:
    with Cluster(3) as cluster:
        isolated = cluster.followers[0]
        cluster.partition([cluster.members.index(isolated)])
        cluster.leader.client.put("k", "written after the partition")
        wait_for(lambda: not isolated.leader_id, 20, "the loss of the leader")
        with Client(Ranked([isolated.url, cluster.leader.url])) as client:
            client.snapshot_save(tmp_path / "db")
    assert b"written after the partition" in (tmp_path / "db").read_bytes()


def blob(data: bytes) -> dict[str, Any]:
    return {"result": {"blob": b64encode(data).decode()}}


DATA = bytes(range(100))
SNAPSHOT = DATA + hashlib.sha256(DATA).digest()


async def save(path: Path, *messages: dict[str, Any]) -> int:
    async with FakeMember() as member, AsyncClient(member.url) as client:
        member.tell(b"".join(json.dumps(message).encode() + b"\n" for message in messages))
        return await client.snapshot_save(path)


@pytest.mark.asyncio
@pytest.mark.parametrize("split", [1, 100, 110])
async def test_checksum_may_be_split_across_messages(tmp_path: Path, split: int) -> None:
    await save(tmp_path / "db", blob(SNAPSHOT[:split]), blob(SNAPSHOT[split:]))
    assert (tmp_path / "db").read_bytes() == SNAPSHOT


@pytest.mark.asyncio
async def test_snapshot_is_synced_before_its_rename_and_its_directory_afterwards(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path, synced = tmp_path / "db", []
    for name in ("flush_file", "flush_directory"):
        monkeypatch.setattr(
            f"pyetcd.base.system.files.{name}",
            lambda _, name=name: synced.append((name, path.exists())),
        )
    await save(path, blob(SNAPSHOT))
    assert synced == [("flush_file", False), ("flush_directory", True)]


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("messages", "reason"),
    [
        ([], "incomplete"),
        ([blob(DATA)], "incomplete"),
        ([blob(b"x" + SNAPSHOT[1:])], "wrong checksum"),
        ([blob(DATA), {"error": {"message": "server stopped"}}], "server stopped"),
    ],
)
async def test_damaged_download_leaves_the_old_backup(
    tmp_path: Path, messages: list[dict[str, Any]], reason: str
) -> None:
    path = tmp_path / "db"
    path.write_text("older")
    with pytest.raises(Unavailable, match=f"was not saved: .*{reason}"):
        await save(path, *messages)
    assert {file: file.read_text() for file in path.parent.iterdir()} == {path: "older"}


@pytest.mark.asyncio
async def test_concurrent_downloads_share_no_file_and_leave_none_if_cancelled(
    tmp_path: Path,
) -> None:
    async with FakeMember() as member, AsyncClient(member.url) as client:
        member.fail("silent")
        member.fail("silent")
        saves = [asyncio.create_task(client.snapshot_save(tmp_path / "db")) for _ in range(2)]
        await asyncio.sleep(0)
        assert len(os.listdir(tmp_path)) == 2
        await cancel_all(saves)
    assert os.listdir(tmp_path) == []


def test_unusable_path_fails_before_the_download(tmp_path: Path) -> None:
    with Client("127.0.0.1:1") as client:
        with pytest.raises(FileExistsError, match="not a regular file"):
            client.snapshot_save(tmp_path)
        with pytest.raises(FileNotFoundError):
            client.snapshot_save(tmp_path / "missing" / "db")
