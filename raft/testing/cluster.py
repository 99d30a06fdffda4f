"""An in-memory cluster of `raft.Server`s, and the faults that a test can inject into it."""

import asyncio
import inspect
from annotationlib import Format
from collections.abc import Callable, Collection
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp
from types import TracebackType
from typing import Any, Final, Self

from raft.errors import RaftError, Stopped
from raft.membership import is_majority
from raft.server.blocking import BlockingServer
from raft.server.divergence.consistency_check import StatesDiffer
from raft.server.server import Server
from raft.testing.computer import Computer
from raft.testing.mistakes import Disturbed, State, find_difference
from raft.testing.network import MemoryNetwork
from raft.testing.thread import TestedServer
from raft.testing.virtual_time import VirtualLoop

_LOOK_SECONDS: Final = 0.01

type Factory[A] = Callable[[], A] | Callable[[Path], A]


class Cluster[A]:
    """An in-memory cluster with fault injection, for tests decorated with `virtual_time`.

    Server IDs start at 1. `servers` and `applications` map these IDs to the running servers and
    their state machines.

    Leaving the `async with` block fails the test if the servers have diverged. This check cannot
    detect bugs caused by iterating over a set that is local to `apply`, because such a set has the
    same order on all test servers.
    """

    def __init__(
        self, make_application: Factory[A], servers: int = 3, *, seed: int = 0, **options: Any
    ) -> None:
        """Create a cluster. `make_application` is a factory for the application, such as its class.

        If the factory requires an argument, it gets the `Path` of a real directory for the server's
        own files, which survives restarts.

        `seed` makes the random network delays and lost writes reproducible. `options`, such as
        `snapshot_entries`, are passed to `Server`.
        """
        # The running servers and their applications.
        self.servers: dict[int, Server[Any]] = {}
        self.applications: dict[int, A] = {}
        self.network = MemoryNetwork(seed)
        self._seed = seed
        # The default application factory and options for `start`.
        self._program = make_application, options
        self._programs: dict[int, tuple[Factory[Any], dict[str, Any]]] = {}
        self._runners: dict[int, Disturbed] = {}
        self._files: TemporaryDirectory[str] | None = None
        self._mistakes: list[str] = []
        self._founders = {server_id: self.url(server_id) for server_id in range(1, servers + 1)}
        self._computers: dict[int, Computer] = {}
        # Tasks that are cleaning up after killed servers.
        self._ending: set[asyncio.Task[None]] = set()
        self._stopping: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Self:
        try:
            for server_id in self._founders:
                await self.start(server_id)
        except BaseException:
            await self._stop_all()
            raise
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.heal()
        try:
            if kind is None:
                await self._compare_states()
        finally:
            await self._stop_all()

    async def _stop_all(self) -> None:
        """Stop the servers, in the background if the caller is cancelled."""
        self._stopping = asyncio.create_task(self._stop_in_turn())
        await asyncio.shield(self._stopping)

    async def _stop_in_turn(self) -> None:
        for server_id in list(self.servers):
            await self.stop(server_id)
        if self._ending:
            await asyncio.wait(self._ending)
        if self._files is not None:
            self._files.cleanup()
            self._files = None

    async def _compare_states(self) -> None:
        assert not self._mistakes, self._mistakes[0]
        for server in self.servers.values():
            try:
                await server.read_barrier()
            except Stopped as error:
                if isinstance(error.__cause__, StatesDiffer):
                    raise AssertionError(str(error.__cause__)) from error
            except RaftError:
                pass  # The read barrier can fail, for example if there is no quorum.
        states: dict[int, dict[int, State]] = {}
        for server_id, server in self.servers.items():
            try:
                # Group servers by applied index, since some may lag if the test is still proposing.
                index = server.status().applied_index
            except RaftError:
                continue  # The server has stopped.
            if (chunks := self._runners[server_id].read_state()) is not None:
                maker = partial(self._make, self._programs[server_id][0])
                states.setdefault(index, {})[server_id] = maker, chunks
        for same_index in states.values():
            difference = find_difference(same_index)
            assert not difference, (
                f"the states are not equal: {difference}. `apply` must do the same on all servers, "
                "so it uses no clock, random numbers, files or the order of a set. `restore` must "
                "replace the whole state"
            )

    def _make(self, factory: Callable[..., Any], server_id: int | None = None) -> Any:
        """Create the application of a server, or else one that shares its files with no other."""
        if not _requires_argument(factory):
            return factory()
        if self._files is None:
            self._files = TemporaryDirectory(prefix="raft-test-", ignore_cleanup_errors=True)
        if server_id is None:
            return factory(Path(mkdtemp(dir=self._files.name)))
        directory = Path(self._files.name, f"server{server_id}")
        directory.mkdir(exist_ok=True)
        return factory(directory)

    def _slow_down_threads(self) -> None:
        """Keep snapshot threads slower than the disks, so that commands run during snapshots."""
        loop = asyncio.get_running_loop()
        if isinstance(loop, VirtualLoop):
            loop.thread_seconds = 5 * max(
                (computer.write_seconds for computer in self._computers.values()), default=0
            )

    def url(self, server_id: int) -> str:
        """Return a server's URL, even if that server does not exist yet."""
        return f"http://server{server_id}:7001"

    async def start(
        self, server_id: int, make_application: Factory[Any] | None = None, **options: Any
    ) -> Server[Any]:
        """Start a server with a new application instance and its existing disk.

        A server other than the initial ones joins the cluster only once it is added, as in `await
        leader.add_server(4, cluster.url(4))`. To test an upgrade, stop a server and start it with
        another `make_application` and `version=2`. That server keeps the new factory and options
        when it is started again.

        Fails the test if the new instance still has the state of the previous one, and would apply
        the log's commands to it again.
        """
        assert server_id not in self.servers, f"server {server_id} is running"
        computer = self._find_computer(server_id)
        maker, known_options = self._programs.get(server_id, self._program)
        maker, options = make_application or maker, known_options | options
        self._programs[server_id] = maker, options
        founders = self._founders if server_id in self._founders else None
        application = self._make(maker, server_id)
        server: Server[Any] = Server(
            server_id,
            application,
            computer.directory,
            environment=computer.start_process(),
            **{"url": self.url(server_id), "founders": founders} | options,
        )
        runner = Disturbed(application, server_id, partial(self._make, maker), self._mistakes)
        runner.predecessor = self._runners.get(server_id)
        server._application = self._runners[server_id] = runner
        await server.start()
        self.servers[server_id], self.applications[server_id] = server, application
        return server

    async def stop(self, server_id: int) -> None:
        """Stop a server gracefully."""
        await self.servers.pop(server_id).stop()
        self._runners[server_id].record_last_state()

    async def leader(self) -> Server[Any]:
        """Wait until a majority follows a leader, and return that server."""
        while True:
            for server in self.servers.values():
                status = server.status()
                voters = [server_id for server_id, peer in status.servers.items() if peer.votes]
                followers = [
                    server_id
                    for server_id, other in self.servers.items()
                    if other.leader == status.leader
                ]
                has_quorum = is_majority(len({*followers} & {*voters}), len(voters))
                if status.role == "leader" and has_quorum:
                    return server
            await asyncio.sleep(_LOOK_SECONDS)

    async def call_in_thread[T](
        self, server_id: int, function: Callable[[BlockingServer[Any]], T]
    ) -> T:
        """Call a function that uses a `raft.BlockingServer`, and return its result.

        Virtual time advances only while the function is waiting for the server.
        """
        return await TestedServer(self.servers[server_id]).call(function)

    # --------------------------------------------------------------------------------- faults

    def crash(self, server_id: int, *, lose_power: bool = False) -> None:
        """Kill a server, possibly in the middle of a write. Restart it with `start`.

        If `lose_power` is true, the server's disk loses unflushed writes and its connections are
        not closed, so the other servers have to detect the failure by timeout.
        """
        server = self.servers.pop(server_id)
        self.network.disconnect(server_id, silently=lose_power)
        self._find_computer(server_id).kill(lose_power=lose_power)
        self._runners[server_id].record_last_state()
        task = asyncio.ensure_future(server.stop())
        self._ending.add(task)
        task.add_done_callback(self._ending.discard)

    def partition(self, *groups: Collection[int]) -> None:
        """Partition the network into groups. Unlisted servers form one more group."""
        self.network.partition(groups)

    def slow_down(self, least_seconds: float, most_seconds: float) -> None:
        """Delay every message by a random time within these bounds."""
        self.network.delay_seconds = (least_seconds, most_seconds)

    def slow_down_disk(self, server_id: int, write_seconds: float) -> None:
        """Delay every disk write on a server."""
        self._find_computer(server_id).write_seconds = write_seconds
        self._slow_down_threads()

    def fill_disk(self, server_id: int, *, full: bool = True) -> None:
        """Fill a server's disk, or free the space again if `full` is false."""
        self._find_computer(server_id).disk.is_full = full

    def heal(self) -> None:
        """Clear all network and disk faults. Crashed servers stay down."""
        self.partition()
        self.network.cut(())
        self.network.delay_seconds = MemoryNetwork.delay_seconds
        for computer in self._computers.values():
            computer.disk.is_full = False
            computer.write_seconds = Computer.write_seconds
        self._slow_down_threads()

    def _find_computer(self, server_id: int) -> Computer:
        if server_id not in self._computers:
            self._computers[server_id] = Computer(self.network, server_id, self._seed)
        return self._computers[server_id]


def _requires_argument(factory: Callable[..., object]) -> bool:
    try:
        inspect.signature(factory, annotation_format=Format.FORWARDREF).bind()
    except TypeError:
        return True
    except ValueError:
        pass  # Some C functions have no signature.
    return False
