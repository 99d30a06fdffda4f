"""The playground's three members, and the commands that make them fail and recover."""

import asyncio
from contextlib import suppress
from typing import Final

from pyetcd.base.tasks import Tasks
from pyetcd.client.fetch import FetchError, fetch
from pyetcd.playground.layout import (
    DIRECTORY,
    NAMES,
    PlaygroundError,
    Ports,
    check_ports,
    data_path,
    is_in_use,
    log_path,
    url,
)
from pyetcd.playground.network import Network
from pyetcd.playground.process import CAN_PAUSE, MemberProcess

COMMANDS: Final = ("kill", *(["pause"] if CAN_PAUSE else []), "isolate", "start")
_POLL_SECONDS: Final = 0.1
_HEALTH_SECONDS: Final = 2.0


class Cluster:
    """The members' processes and the network between them."""

    def __init__(self, ports: Ports) -> None:
        self.ports = ports
        self._processes: dict[str, MemberProcess] = {}
        self._network = Network()
        self._tasks = Tasks()

    async def launch(self) -> None:
        """Start all members, without waiting until they are ready."""
        ports = self.ports
        for name in NAMES:
            check_ports(*self._ports_of(name))
        check_ports(ports.ui)
        DIRECTORY.mkdir(exist_ok=True)
        for name in NAMES:
            self._launch(name)
            _ = self._tasks.spawn(self._connect_while_running(name))

    def _ports_of(self, name: str) -> tuple[int, int, int]:
        return self.ports.client(name), self.ports.advertised_peer(name), self.ports.real_peer(name)

    async def _connect_while_running(self, name: str) -> None:
        """Keep a member's advertised port open while it listens, and is not isolated."""
        _, advertised, real = self._ports_of(name)
        listening: MemberProcess | None = None
        while True:
            process = self._processes[name]
            if process is not listening and process.is_alive():
                listening = process if await asyncio.to_thread(is_in_use, real) else None
            if process is listening and process.is_alive() and name not in self._network.unplugged:
                # Try again later if another program has taken the port.
                with suppress(OSError):
                    await self._network.connect(name, advertised=advertised, real=real)
            else:
                self._network.disconnect(name)
            await asyncio.sleep(_POLL_SECONDS)

    def _launch(self, name: str) -> None:
        peers = {peer: url(self.ports.advertised_peer(peer)) for peer in NAMES}
        flags = {
            "name": name,
            "data-dir": data_path(name),
            "listen-client-urls": self.client_url(name),
            "advertise-client-urls": self.client_url(name),
            "listen-peer-urls": url(self.ports.real_peer(name)),
            "initial-advertise-peer-urls": peers[name],
            "initial-cluster": ",".join(map("=".join, peers.items())),
            # The web UI talks to the members.
            "cors": f"{url(self.ports.ui)},http://localhost:{self.ports.ui}",
        }
        self._processes[name] = MemberProcess(flags, log_path(name))

    async def wait_ready(self, name: str) -> None:
        """Wait until a member is healthy; without quorum, until it responds."""
        while True:
            status = await self._health_status(name)
            connected = [member for member in NAMES if self.state(member) == "running"]
            if status == 200 or (status and len(connected) * 2 < len(NAMES)):
                return
            if self.state(name) == "killed":
                last_line = log_path(name).read_text(errors="replace").rstrip().rpartition("\n")[2]
                raise PlaygroundError(f"{name} has exited; {log_path(name)} ends with: {last_line}")
            await asyncio.sleep(_POLL_SECONDS)

    async def _health_status(self, name: str) -> int:
        """Return the HTTP status of a member's /health, or 0 if it does not respond."""
        health = f"{self.client_url(name)}/health?exclude=NOSPACE&exclude=CORRUPT"
        try:
            async with fetch("GET", health, {}, seconds=_HEALTH_SECONDS) as response:
                return response.status
        except FetchError:
            return 0

    def state(self, name: str) -> str:
        """Return what the commands have done to a member."""
        process = self._processes[name]
        if not process.is_alive():
            return "killed"
        if process.is_paused:
            return "paused"
        return "isolated" if name in self._network.unplugged else "running"

    async def change(self, name: str, command: str) -> str:
        """Carry out a command, and return what it has done. `start` undoes the other commands."""
        state = self.state(name)
        if command == "start":
            if state == "running":
                raise PlaygroundError(f"{name} is already running")
            if state == "killed":
                self._network.disconnect(name)
                check_ports(*self._ports_of(name))
                self._launch(name)
            self._processes[name].set_paused(False)
            self._network.plug_in(name)
            await self.wait_ready(name)
            return f"{name} started"
        if state == "killed":
            raise PlaygroundError(f"{name} is not running")
        if command == "kill":
            await self._processes[name].kill()
            self._network.disconnect(name)
            return f"{name} killed"
        if command == "pause":
            self._processes[name].set_paused(True)
            return f"{name} paused"
        self._network.unplug(name)
        return f"{name} isolated"

    async def stop(self) -> None:
        await self._tasks.close()
        await asyncio.gather(*(process.stop() for process in self._processes.values()))
        await self._network.close()

    def client_url(self, name: str) -> str:
        return url(self.ports.client(name))
