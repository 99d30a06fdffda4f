"""Starts a member in every combination of files, flags and peers, and prints what it does as JSON.

Each result is a case, the decision, and the files that the member leaves.
`tests/releases/test_start_decisions.py` runs this file with the sources of two releases, and
compares the results. It may therefore import only what both of them have.
"""

import asyncio
import json
import logging
import shutil
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager
from itertools import product
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple
from unittest.mock import AsyncMock, Mock, patch

import raft
from pyetcd.config import Config, parse
from pyetcd.member.bootstrap import (
    BootstrapError,
    Comparison,
    Hooks,
    Network,
    NewestBackup,
    open_log,
)
from pyetcd.member.bootstrap.without_data import Waiting
from pyetcd.server.cluster.membership import Membership
from pyetcd.server.cluster.peer_pages import Answer, Unreachable
from pyetcd.server.startup.replacement import ACCEPTED
from raft.testing.virtual_time import virtual_time
from raft.transport.handshake import Hello

_URLS: Final = {name: f"http://10.0.0.{number}:2380" for number, name in enumerate("abc", 1)}
_WAIT_SECONDS: Final = 8
_LOGS: Final = (
    *("none", "interrupted", "unconfirmed", "used", "damaged", "outdated", "forked"),
    *("only snapshots", "deleted", "without --wal-dir", "new --wal-dir", "without data directory"),
)
_MARKERS: Final = ("", "member/CONFLICT", "member/yielded", ".unfinished/member")
_STATES: Final = ("new", "existing", "auto", "auto --if-backups-exist=restore")
_PEERS: Final = ("none", "down", "empty", "starting", "running")


class Case(NamedTuple):
    log: str
    marker: str
    state: str
    forces: bool
    peers: str
    backups: str


def all_cases() -> Iterator[Case]:
    for log, marker, state, forces, peers in product(
        _LOGS, _MARKERS, _STATES, (False, True), _PEERS
    ):
        for backups in ("none",) if marker else ("none", "found", "unreadable"):
            yield Case(log, marker, state, forces, peers, backups)


class Peers:
    """The other members, which accept any replacement."""

    def __init__(self, state: str, config: Config) -> None:
        self._state = state
        self._cluster = Membership.initial(config.initial_cluster, config.initial_cluster_token)
        if state == "running":
            for member in self._cluster.in_order():
                self._cluster.publish(member.id, member.name, member.peer_urls, 1)
        self.network = Network(self._get, AsyncMock(return_value=None), self._ask, self._open)

    async def _get(self, url: str) -> Answer:
        cluster = self._cluster
        if self._state in ("starting", "running"):
            return Answer(200, f"{cluster.id:x}", cluster.peer_members_json())
        if self._state == "empty":
            member = next(one for one in cluster.in_order() if url.startswith(one.peer_urls))
            return Answer(503, "", Waiting(member, cluster.id).page())
        raise Unreachable("connection refused")

    async def _ask(self, url: str, hello: Hello) -> str:
        old = self._cluster.by_name("a")
        if old is not None and old.id != hello.sender:
            self._cluster.replace(old.id, hello.sender, 2)
        return ACCEPTED

    @asynccontextmanager
    async def _open(self, waiting: Waiting) -> AsyncIterator[None]:
        yield


def _configure(case: Case, root: Path, *flags: str) -> tuple[Config, raft.StorageConfig]:
    names = "a" if case.peers == "none" else "abc"
    own = "--name=a", f"--initial-advertise-peer-urls={_URLS['a']}", f"--data-dir={root}/data"
    members = ",".join(f"{name}={_URLS[name]}" for name in names)
    config = parse([*own, f"--initial-cluster={members}", "--backup-dir=backups", *flags], {})
    return config, raft.StorageConfig(config.data_dir, config.dedicated_wal_dir, segment_bytes=4096)


async def _prepare(case: Case, root: Path) -> None:
    """Create the files that earlier starts and the operator have left."""
    is_apart = case.log in ("without --wal-dir", "without data directory")
    config, storage = _configure(case, root, *[f"--wal-dir={root}/wal"] * is_apart)
    if case.log != "none":
        with ExitStack() as closing:
            network = Peers("down", config).network
            _, disk, recovered = await open_log(config, storage, None, network, closing)
            if case.log not in ("interrupted", "unconfirmed"):
                voted = raft.HardState(2, 0, len(recovered.entries))
                disk.write_blocking(raft.Write(voted, [], None, []))
                (config.member_dir / "initial-size").touch()
            if case.log == "outdated":
                disk.record_log_lost()
            if case.log == "forked":
                disk.record_fork()
                (config.member_dir / "CONFLICT").touch()
        (segment,) = storage.wal_path.glob("*.wal")
        if case.log in ("interrupted", "only snapshots", "deleted"):
            segment.unlink()
        if case.log == "only snapshots":
            (storage.snapshot_path / "1.snap").touch()
        if case.log == "damaged":
            segment.write_bytes(bytes(4096))
    if case.marker:
        (config.data_dir / case.marker).parent.mkdir(parents=True, exist_ok=True)
        (config.data_dir / case.marker).touch()
    if case.log == "without data directory":
        shutil.rmtree(config.data_dir)


@virtual_time
async def observe(case: Case, root: Path) -> str:
    """Return what the member does."""
    await _prepare(case, root)
    flags = [*f"--initial-cluster-state={case.state}".split(), f"--force-new-cluster={case.forces}"]
    if case.log in ("new --wal-dir", "without data directory"):
        flags.append(f"--wal-dir={root}/wal")
    config, storage = _configure(case, root, *flags)
    backups = Mock(
        find_newest=AsyncMock(
            return_value=NewestBackup("1.db" if case.backups == "found" else ""),
            side_effect=BootstrapError() if case.backups == "unreadable" else None,
        ),
        restore=AsyncMock(),
        compare=AsyncMock(return_value=Comparison()),
    )
    network, hooks = Peers(case.peers, config).network, Hooks(Random(1), backups)
    try:
        with ExitStack() as closing:
            async with asyncio.timeout(_WAIT_SECONDS):
                outcome, _, _ = await open_log(config, storage, None, network, closing, hooks)
        result = "force" if outcome.forced else outcome.start.value
    except TimeoutError:
        result = "wait"
    except BootstrapError, raft.RaftError:
        result = "refuse"
    return "restore" if backups.restore.called else result


def main() -> None:
    logging.disable()
    results = []
    with patch("os.fsync"):
        for case in all_cases():
            with TemporaryDirectory() as directory:
                result = observe(case, root := Path(directory))
                files = (str(path.relative_to(root)) for path in root.rglob("*") if path.is_file())
                results.append((case, result, sorted(files)))
    json.dump(results, sys.stdout)


if __name__ == "__main__":
    main()
