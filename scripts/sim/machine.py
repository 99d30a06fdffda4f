"""One simulated machine: a disk, a complete member, and a supervisor that restarts it.

Unlike `SimulatedMember`, this is the member that users run, with `raft.Node` and the real
transport. It needs an event loop with virtual time; see `raft.testing.virtual_time`.
"""

import asyncio
import logging
import shutil
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random
from typing import Final, cast

import raft
from pyetcd.base.certificates.clients import system_context
from pyetcd.config import parse
from pyetcd.config.security import IN_MEMORY
from pyetcd.member import Environment, RunningMember, bootstrap
from pyetcd.member.bootstrap.remote import ask_member, http_get
from pyetcd.member.repairing_member import RepairingMember
from pyetcd.server.apply import ApiState
from pyetcd.server.server import MemberServer
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.state import V3State
from raft.testing.computer import Computer
from raft.testing.network import Host, MemoryNetwork

log = logging.getLogger(__name__)

_RESTART_SECONDS: Final = 2.0
# Small files, so that the log spans several of them and a full disk soon has no space reserved
_SEGMENT_BYTES: Final = 16 * 1024


class Machine:
    """A machine that always starts its member with the same command line."""

    def __init__(self, number: int, root: Path | None, network: MemoryNetwork, rng: Random) -> None:
        """Create a stopped machine.

        Its data directory is a real one under `root`, which can be damaged, copied and moved. If
        `root` is None, it is on the simulated disk of `computer`, which can fill up and lose power.
        """
        self.number = number
        self.name = f"m{number}"
        self.url = f"http://10.0.0.{number + 1}:2380"
        self._has_real_files = root is not None
        self.computer = Computer(network, number, rng.getrandbits(32) if root is None else 0)
        self.directory = self.computer.directory if root is None else root / self.name
        # The machines listed in --initial-cluster, and flags that add to or override the usual ones
        self.listed: list[Machine] = [self]
        self.flags: list[str] = []
        # Seconds added to this machine's two clocks. `monotonic_offset` must never decrease.
        self.wall_offset = 0.0
        self.monotonic_offset = 0.0
        # The errors with which this machine's processes have exited
        self.errors: list[BaseException] = []
        # Whether the current process has told its supervisor that it is ready.
        self.has_notified = False
        self.state = V3State()
        self._network = network
        self._rng = rng
        self._process: RepairingMember | None = None
        self._supervisor: asyncio.Task[None] | None = None

    @property
    def member(self) -> RunningMember | None:
        """The running member, or None while the machine is down or the member is starting."""
        return self._process.member if self._process is not None else None

    @property
    def server(self) -> MemberServer | None:
        """The running member's server, or None if no member is running or the server has failed."""
        member = self.member
        return member.server if member is not None and not member.server.failure else None

    @property
    def is_voter(self) -> bool:
        """Whether the member is ready to serve clients and is not a learner."""
        return self.server is not None and self.server.is_ready and not self.server.is_learner

    @property
    def status(self) -> str:
        """What the current process would show in `systemctl status`."""
        return self._process.explain_wait() if self._process is not None else ""

    def start(self) -> None:
        """Start the supervisor, unless it is running."""
        if self._supervisor is None:
            self._supervisor = asyncio.create_task(self._supervise())

    async def kill(self, *, silently: bool = False) -> None:
        """Stop the machine. If `silently` is true, it loses power, so its peers get no notice."""
        supervisor, self._supervisor = self._supervisor, None
        if supervisor is not None:
            self._network.disconnect(self.number, silently=silently)
            self.computer.kill(lose_power=silently, tears_write=not self._has_real_files)
            supervisor.cancel()
            await asyncio.wait([supervisor])
            if not supervisor.cancelled():
                supervisor.result()

    async def stop(self) -> None:
        """Stop the member gracefully, and then the machine."""
        if self._process is not None and self.server is not None:
            await self._process.stop()
        await self.kill()

    # --------------------------------------------------------------------------------- real files

    async def wipe(self) -> None:
        """Stop the machine and delete its data directory."""
        await self.kill(silently=self._rng.random() < 0.5)
        shutil.rmtree(self.directory, ignore_errors=True)

    async def save_disk(self) -> Path:
        """Stop the machine, copy its data directory, and return the path to the copy."""
        await self.kill()
        copy = self.directory.with_suffix(f".{self._rng.getrandbits(32):x}")
        return shutil.copytree(self.directory, copy, symlinks=True)

    async def mount(self, copy: Path) -> None:
        """Stop the machine and replace its data directory with an earlier copy."""
        await self.wipe()
        shutil.move(copy, self.directory)

    async def damage(self) -> None:
        """Stop the machine and flip a bit in the header of its newest WAL file."""
        await self.kill()
        path = max((self.directory / "member" / "wal").glob("*.wal"))
        content = bytearray(path.read_bytes())
        content[self._rng.randrange(20, 40)] ^= 1 << self._rng.randrange(8)
        path.write_bytes(content)

    # -------------------------------------------------------------------------------- the process

    async def _supervise(self) -> None:
        """Restart the member after a failure, as systemd's `Restart=on-failure` does."""
        while (error := await self._run()) is not None:
            log.info("%s has exited: %s", self.name, error)
            self.errors.append(error)
            await asyncio.sleep(_RESTART_SECONDS)

    async def _run(self) -> BaseException | None:
        """Run the member until it exits. Return its error, or None if the member was removed."""
        ends: asyncio.Queue[BaseException | None] = asyncio.Queue()
        flags = [
            f"--name={self.name}",
            f"--data-dir={self.directory if self._has_real_files else IN_MEMORY}",
            f"--listen-peer-urls={self.url}",
            f"--initial-advertise-peer-urls={self.url}",
            f"--advertise-client-urls={self.url.replace('2380', '2379')}",
            f"--initial-cluster={','.join(f'{peer.name}={peer.url}' for peer in self.listed)}",
            "--initial-cluster-state=auto",
            "--heartbeat-interval=200",
            "--snapshot-count=40",
            "--snapshot-catchup-entries=10",
            "--ui=off",
        ]
        self.has_notified = False
        process = self._process = RepairingMember(
            replace(parse([*flags, *self.flags], {}), listen_client_urls=()),
            die=ends.put_nowait,
            on_removed=lambda: ends.put_nowait(None),
            environment=self._environment(),
        )
        notifying = asyncio.create_task(self._notify_in_service(process))
        try:
            await process.start()
            return await ends.get()
        except Exception as error:
            return error
        finally:
            self._process = None
            notifying.cancel()
            # Shield the abort from `kill`: an interrupted abort would leave the files locked.
            aborting = asyncio.create_task(process.abort())
            try:
                await asyncio.shield(aborting)
            finally:
                await aborting

    async def _notify_in_service(self, process: RepairingMember) -> None:
        await process.wait_in_service()
        self._notify()

    def _notify(self) -> None:
        self.has_notified = True

    def _environment(self) -> Environment:
        loop, host = asyncio.get_running_loop(), Host(self._network, self.number)
        process = self.computer.start_process()
        return Environment(
            files=None if self._has_real_files else cast(raft.MemoryFiles, process.files),
            clock=lambda: int((loop.time() + self.monotonic_offset) * 1e9),
            wall_clock=lambda: int((1.8e9 + loop.time() + self.wall_offset) * 1e9),
            # With real timings, a seed would not determine the run.
            work_clock=loop.time,
            states=self._note_state,
            peer_network=host,
            bootstrap_network=bootstrap.Network(
                partial(http_get, tls=system_context, network=host),
                _resolve,
                partial(ask_member, tls=None, network=host),
            ),
            wrap_storage=lambda storage: replace(
                storage, directory=self.directory, segment_bytes=_SEGMENT_BYTES
            ),
            create_node=partial(raft.Node, start_worker=process.start_worker),
            rng=Random(self._rng.getrandbits(64)),
            on_first_start=self._notify,
        )

    def _note_state(self, v2: V2State, v3: V3State) -> list[ApiState]:
        self.state = v3
        return [v2, v3]


async def _resolve(host: str) -> None:
    """Do nothing, because all URLs contain IP addresses."""
