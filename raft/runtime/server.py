"""Runs a server with its own disk and network, and returns the result of each proposal.

`Server` is the way to use `raft` as a library. docs/raft-library.md is its manual. Programs with
thousands of requests at once use `Node`, `DiskStorage` and `Transport` directly, as pyetcd does,
because `Server` creates a future for each proposal.

- `run` opens the disk at each start, and connects the parts below.
- `application` calls the state machine of the user. `replicated_state` applies the log to it.
- `versions` lets a program change while its servers run. `releases` does so for this library.
- `outcomes`, `consistency_check` and `state_check` notice that the servers differ.
- `members` adds and removes servers. `server_snapshots` saves snapshots, and `backup` copies them.
- `proposals` sends commands to the leader and waits for their results. `window` limits how many are
  in flight, and `parts` divides large ones.
- `urls` and `tls` check what a program passes. `blocking` calls a `Server` from other threads.
"""

import asyncio
import logging
import os
from collections.abc import Callable, Mapping
from inspect import iscoroutinefunction
from pathlib import Path
from typing import Any, Final, Generic, Self, TypeVar, cast

from raft.errors import InvalidRequest, OutcomeUnknown, Stopped, TimedOut
from raft.runtime.application import Application, ApplicationWithContext, Runner
from raft.runtime.environment import Environment
from raft.runtime.members import OnProgress
from raft.runtime.run import Repaired, Run, Settings
from raft.runtime.status import PeerStatus as PeerStatus
from raft.runtime.status import ServerStatus
from raft.runtime.tls import TLS, Certificates
from raft.runtime.urls import check_founders, check_id, check_listen, check_url
from raft.storage.disk import StorageConfig
from raft.storage.filesystem import DiskFiles
from raft.storage.inspection import is_locked_by_killed_process
from raft.transport.addresses import parse_url

_LOOK_SECONDS: Final = 0.01
_SHORTEST_SECONDS: Final = 0.001
# More would fill a small disk for no use.
_OLD_FILES: Final = 2
_LAST_VERSION: Final = 2**32

R = TypeVar("R")

log = logging.getLogger(__name__)


class Server(Generic[R]):
    """One server of a replicated state machine. Use it in one event loop.

    `async with` starts and stops it. Invariants:
      1. A proposal is applied once or not at all, also after retries.
      2. At most one `Run` has the disk open.
    """

    def __init__(
        self,
        server_id: int,
        application: Application[R] | ApplicationWithContext[R],
        directory: str | os.PathLike[str],
        url: str,
        *,
        founders: Mapping[int, str] | None = None,
        backup: str | os.PathLike[str] | None = None,
        tls: TLS | None = None,
        listen: str = "",
        on_leader: Callable[[int], object] | None = None,
        cluster_id: int = 1,
        version: int = 1,
        stop_on_divergence: bool = False,
        snapshot_entries: int = 10_000,
        snapshot_bytes: int = 64 * 1024 * 1024,
        heartbeat_seconds: float = 0.1,
        timeout_seconds: float = 5.0,
        environment: Environment | None = None,
    ) -> None:
        """The other servers connect to `url`, for example http://10.0.0.1:7001.

        `founders` are the IDs and URLs of all servers of a new cluster, the same on all of them.
        Leave them out for a server that joins a cluster later. When the directory has a state, they
        only tell where servers are that have moved.

        A new cluster begins with the state in `backup`, a copy that `save_snapshot` has made. All
        founders need the same file. It is not read when the directory has a state.

        With `tls`, all URLs begin with https. `listen` is an address like "0.0.0.0:7001", if it
        differs from the one in `url`. `on_leader` receives the ID of each new leader, or 0 while
        there is none. Servers with different cluster IDs refuse each other.

        `version` says which commands the application understands. Raise it with each change of
        what `apply` does, and see the property of this name.

        The servers periodically compare their states, and log an error if they differ. With
        `stop_on_divergence`, a server that differs from the majority also stops. Without it, it
        stops only if the results of `apply` differ too.

        The server saves a snapshot after `snapshot_entries` entries or `snapshot_bytes` of
        commands, whichever comes first. Followers elect a new leader after 10 to 20 missed
        heartbeats. A call without a `timeout` of its own gives up after `timeout_seconds`.
        `environment` is for tests.

        Raises InvalidRequest, which is a ValueError.
        """
        # Not `<`, because of NaN.
        if not (heartbeat_seconds >= _SHORTEST_SECONDS and timeout_seconds >= _SHORTEST_SECONDS):
            raise InvalidRequest("heartbeat_seconds and timeout_seconds must be at least 0.001")
        check_id(cluster_id, "cluster")
        if type(version) is not int or not 1 <= version <= _LAST_VERSION:
            raise InvalidRequest(f"version must be a whole number from 1, not {version!r}")
        if iscoroutinefunction(on_leader):
            raise InvalidRequest("on_leader must be an ordinary function, not `async`")
        self.server_id = check_id(server_id)
        self._application = Runner[R](application)
        environment = environment or Environment()
        checked_url = check_url(url, is_secure=tls is not None)
        known = check_founders(server_id, checked_url, founders or {}, is_secure=tls is not None)
        if known and server_id not in known:
            log.info("server %d is no founder, so it waits until it is added", server_id)
            known = {}
        if backup is not None and not founders:
            raise InvalidRequest("a backup is for the founders of a new cluster: pass `founders`")
        self._settings = Settings(
            server_id=server_id,
            url=checked_url,
            address=check_listen(listen) if listen else parse_url(checked_url)[:2],
            founders=known,
            backup=Path(backup) if backup is not None else None,
            certificates=Certificates(tls) if tls is not None else None,
            cluster_id=cluster_id,
            version=version,
            stop_on_divergence=stop_on_divergence,
            snapshot_entries=snapshot_entries,
            snapshot_bytes=snapshot_bytes,
            heartbeat_seconds=heartbeat_seconds,
            timeout_seconds=timeout_seconds,
            storage=StorageConfig(
                Path(directory),
                max_wals=_OLD_FILES,
                max_snapshots=_OLD_FILES,
                segment_bytes=environment.segment_bytes,
            ),
            environment=environment,
        )
        self._on_leader = on_leader or (lambda _: None)
        # The last run; None before the first start, and after one that has failed.
        self._run: Run | None = None
        self._is_stopped = True
        # Closes the parts of the last run.
        self._stopping: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_error: object) -> None:
        await self.stop()

    async def start(self) -> None:
        """Recover the state from the disk and connect to the other servers.

        Raises OSError if the URL or the directory cannot be used, and RaftError if the directory
        is locked, damaged, or belongs to another server. A stopped server can start again.
        """
        if self._stopping is not None and not self._stopping.done():
            await asyncio.shield(self._stopping)
        if isinstance(self._settings.environment.files, DiskFiles):
            self._settings.storage.make_absolute()
        if self._is_stopped:
            await self._wait_for_killed_process()
        if not self._is_stopped:
            raise InvalidRequest(f"server {self.server_id} was started before: stop it first")
        # Commands that had failed, and would not fail with the present program.
        repaired: set[int] = set()
        while not await self._try_to_start(repaired):
            log.warning(
                "commands that had failed with an earlier program stay without effect: %s",
                ", ".join(map(str, sorted(repaired))),
            )

    async def _try_to_start(self, repaired: set[int]) -> bool:
        """Return False if more repaired commands were found, so that the start must be repeated."""
        self._application.begin()
        self._is_stopped = False
        try:
            self._run = Run(self._settings, self._application, self._on_leader, repaired)
            await self._run.start()
        except BaseException as error:
            self._run, self._is_stopped = None, True
            self._application.end()
            if isinstance(error, Repaired):
                return False
            raise
        return True

    async def stop(self) -> None:
        """Disconnect and close the files. Calls in flight end with OutcomeUnknown or Stopped.

        Does nothing if the server does not run.
        """
        run = self._run
        if run is None:
            return
        if not self._is_stopped:
            run.check_loop()
            self._is_stopped = True
            run.end()
            self._stopping = asyncio.create_task(run.close())
        if self._stopping is not None and not self._stopping.done():
            # A cancelled call must not leave open files behind.
            await asyncio.shield(self._stopping)

    async def wait_closed(self) -> None:
        """Return after `stop`, or raise the error that ended the server.

        That is a failed write, a difference from the other servers, or MemberRemoved. Call `stop`
        afterwards.
        """
        if self._run is None:
            raise Stopped("the server was not started")
        await asyncio.shield(self._run.closed)

    @property
    def application(self) -> Any:
        """The application that the server was created with. Read its state directly."""
        return self._application.application

    @property
    def leader(self) -> int:
        """The ID of the leader, or 0 if this server knows of none."""
        return self._run.leader if self._run is not None else 0

    @property
    def urls(self) -> Mapping[int, str]:
        """The URLs of all servers of the cluster by ID, as far as this server has applied."""
        return self._run.state.urls if self._run is not None else {}

    @property
    def version(self) -> int:
        """The version of the commands that all servers understand.

        `Context.version` is at least as high for a command that is proposed now. It is 1 before the
        first start.
        """
        return max(self._run.state.version, 1) if self._run is not None else 1

    def status(self) -> ServerStatus:
        """Return what this server knows about itself and the others. Raises Stopped."""
        return self._find_run().status()

    # ------------------------------------------------------------------------------- requests

    async def propose(self, command: bytes, *, timeout: float | None = None) -> R:
        """Apply `command` on all servers, and return the result of this server.

        Raises ProposalDropped or Stopped if the command was not applied and never will be, and
        OutcomeUnknown if it may have been applied or may be applied later. So may a command whose
        call was cancelled. Raises InvalidRequest if the application refuses the command or if it is
        too large, and CommandFailed if `apply` raised an exception.

        Many calls at once wait for their turn. This does not count towards `timeout_seconds`, but
        it does towards `timeout`. A command above 2 MiB has `timeout_seconds` for each 2 MiB.
        """
        command = self._application.check(command)
        return cast("R", await self._find_run().proposals.propose(command, timeout))

    async def read_barrier(self, *, timeout: float | None = None) -> None:
        """Wait until this server has applied all commands that are committed now.

        Afterwards, read the state of the application directly. Raises TimedOut, which is a
        TimeoutError, or Stopped.
        """
        run = self._find_run()
        confirmed = asyncio.Event()
        run.barriers.add(confirmed)
        run.node.read_index(confirmed.set)
        seconds = self._settings.timeout_seconds if timeout is None else timeout
        try:
            async with asyncio.timeout(seconds):
                await confirmed.wait()
                while run.state.is_behind:
                    await run.state.has_advanced.wait()
        except TimeoutError:
            raise TimedOut(f"no majority has answered in {seconds:g} s{run.hint()}") from None
        finally:
            run.barriers.discard(confirmed)
        run.check()

    async def add_server(
        self,
        server_id: int,
        url: str,
        *,
        votes: bool = True,
        timeout: float | None = None,
        on_progress: OnProgress | None = None,
    ) -> None:
        """Add a running server to the cluster, and return when it has the state and votes.

        With `votes=False`, it never votes or leads, and does not count in a majority. It can do
        everything else. A later call without this argument gives it a vote.

        First, the server must answer at this URL. Then it receives the state, which may take a
        while. Until it has the state, it does not count in a majority. `on_progress` is called with
        the number of the last entry that the server has, and of the last entry of the log.

        Raises the errors of `propose`, and TimedOut if the new server does not answer. Then call it
        again later.
        """
        url = check_url(url, is_secure=self._settings.certificates is not None)
        await self.read_barrier(timeout=timeout)
        members = self._find_run().members
        await members.add(check_id(server_id), url, votes, timeout, on_progress)

    async def remove_server(self, server_id: int, *, timeout: float | None = None) -> None:
        """Remove a server for good. Raises the errors of `propose`.

        The removed server ends with MemberRemoved. Its ID cannot be used again.
        """
        await self.read_barrier(timeout=timeout)
        run = self._find_run()
        try:
            await run.members.remove(check_id(server_id), timeout)
        except (OutcomeUnknown, Stopped):
            # The others can tell this server that it was removed before it has applied the change.
            if server_id != self.server_id or not run.was_removed():
                raise

    async def transfer_leadership(self, server_id: int, *, timeout: float | None = None) -> None:
        """Let another server lead, for example before this one stops, and wait until it does.

        Raises NotLeader if this server does not lead, ProposalDropped if the other one has no vote,
        and TimedOut.
        """
        run = self._find_run()
        if run.leader == self.server_id == server_id:
            return
        seconds = self._settings.timeout_seconds if timeout is None else timeout
        try:
            await run.node.transfer_leadership(check_id(server_id), seconds)
        except TimeoutError:
            raise TimedOut(f"server {server_id} does not lead after {seconds:g} s") from None

    async def save_snapshot(self, copy_to: str | os.PathLike[str] | None = None) -> int:
        """Save a snapshot of the present state, and return the number of its last entry.

        With `copy_to`, also copy it to this file, as a backup for `Server(backup=...)`. Call
        `read_barrier` first, because this server can be behind the others.

        Raises Stopped, or RaftError if the state cannot be captured or the disk has no room. Raises
        OSError if the copy cannot be written.
        """
        run = self._find_run()
        index = await run.snapshots.save()
        run.check()
        if copy_to is not None:
            await run.copy_snapshot(Path(copy_to))
        return index

    def _find_run(self) -> Run:
        """Return the present run. Raises Stopped."""
        if self._run is None:
            raise Stopped("the server was not started: call `start`, or use `async with`")
        self._run.check()
        return self._run

    async def _wait_for_killed_process(self) -> None:
        """Wait for the last write of an earlier process, which still locks the directory."""
        loop = asyncio.get_running_loop()
        last_try = loop.time() + self._settings.timeout_seconds
        while is_locked_by_killed_process(self._settings.storage):
            if loop.time() > last_try:
                return
            await asyncio.sleep(_LOOK_SECONDS)
