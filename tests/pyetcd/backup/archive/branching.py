"""Writes to simulated clusters that share a backup location, and restores from it."""

import asyncio
import shutil
from pathlib import Path

from pyetcd.backup.reading import read
from pyetcd.protocol.messages.rpc import PutRequest
from tests.pyetcd.backup.archive.machines import BackedUpSite, content_of, ctl


async def write(site: BackedUpSite, key: bytes) -> None:
    await site.propose(PutRequest(key))
    await site.back_up()


async def restore(site: BackedUpSite, *flags: object) -> None:
    await site.lose_all_disks()
    assert {result.status for result in site.restore(*flags)} == {0}
    await asyncio.sleep(2)
    await site.start()


def restored_keys(location: Path, *flags: object) -> set[bytes] | str:
    """Return the keys that a restore finds, or its error."""
    scratch = location.with_name("scratch")
    shutil.rmtree(scratch, ignore_errors=True)
    outcome = ctl("snapshot", "restore", location, "--data-dir", scratch, *flags)
    return outcome.err if outcome.status else set(content_of(read(scratch)[2]))


def files_of(site: BackedUpSite) -> list[Path]:
    """Return the full backups of the running cluster."""
    return sorted(site.location.glob(f"*-{site.leader.server.cluster_id:x}-*.db"))


async def run_beside_a_copy(site: BackedUpSite) -> list[Path]:
    """Start a trial restore that saves to the same location, and return its full backups."""
    await site.start()
    await write(site, b"common")
    site.move()
    await restore(site)
    await asyncio.sleep(3)
    await write(site, b"trial")
    files = files_of(site)
    await site.lose_all_disks()
    site.move()
    return files
