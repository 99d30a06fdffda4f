"""Runs a cluster of three members on this machine: infra0, infra1 and infra2.

`make run` starts the cluster and serves the web UI, which has buttons that kill, pause, isolate
and start members. `make kill MEMBER=infra0` and `make start MEMBER=infra0` do the same through a
Unix socket. Data and logs are in `local-cluster`; the next run continues with that data.
"""

import argparse
import asyncio
import json
import os
import signal
import socket
import sys
import time
from functools import partial
from pathlib import Path
from typing import Final

from local_network import Network

from pyetcd.http import Listener, Request, Route, Router, bind, cors, error
from pyetcd.member.pages import Ports, routes
from pyetcd.ui import Files, greet

NAMES: Final = ("infra0", "infra1", "infra2")
COMMANDS: Final = ("kill", "pause", "isolate", "start")
DIRECTORY: Final = Path("local-cluster")
CONTROL: Final = DIRECTORY / "control.sock"
# infra0 serves clients at the base port, and members at the next two: one that it advertises, and
# the one behind `Network`. infra1 adds 1000 to each. The web UI is one below the base port.
PORT_STEP: Final = 1000
POLL_SECONDS: Final = 0.1
STOP_SECONDS: Final = 5.0
# The pyetcdctl of this environment, as seen from the checkout
CTL: Final = os.path.relpath(Path(sys.executable).with_name("pyetcdctl"), Path(__file__).parents[1])

START_OVER: Final = (
    f"To start over with three empty members, delete {DIRECTORY} and run this again."
)
SUMMARY: Final = """
The cluster is ready. Open the web UI, and click "Kill" to watch the members elect a new leader:
  {page_url}

Clients can connect to any member:
{members}

Try this in another terminal:
  {ctl} --endpoints={endpoints} put message hello
  make kill MEMBER={first}
  {ctl} --endpoints={endpoints} get message
  make start MEMBER={first}

Press Ctrl-C to stop the cluster."""


class LocalClusterError(Exception):
    """A command failed; the text says why."""


class LocalCluster:
    """The processes of the three members."""

    def __init__(self, base_port: int) -> None:
        self.ports = {name: base_port + PORT_STEP * number for number, name in enumerate(NAMES)}
        self.processes: dict[str, asyncio.subprocess.Process] = {}
        self.paused: set[str] = set()
        self.network = Network()
        self.page_port = base_port - 1
        self.tasks: set[asyncio.Task[None]] = set()
        self.is_launching = asyncio.Lock()

    async def run(self) -> None:
        """Run all members until this task is cancelled."""
        try:
            for name, port in self.ports.items():
                check_ports(port, port + 1)
                await self.network.connect(name, advertised=port + 1, real=port + 2)
            check_ports(self.page_port)
            for name in NAMES:
                await self.launch(name)
            for name in NAMES:
                try:
                    await self.wait_ready(name)
                except LocalClusterError as problem:
                    print(f"warning: {problem}", flush=True)
            if not self.running():
                raise LocalClusterError(f"no member has started. {START_OVER}")
            await self.serve_page()
            print(self.summary(), flush=True)
            await asyncio.Event().wait()
        finally:
            await self.stop()

    def summary(self) -> str:
        urls = {name: self.client_url(name) for name in self.running()}
        text = SUMMARY.format(
            page_url=f"http://127.0.0.1:{self.page_port}/",
            members="\n".join(f"  {name}  {url}" for name, url in urls.items()),
            ctl=CTL,
            first=next(iter(urls)),
            endpoints=",".join(url.removeprefix("http://") for url in urls.values()),
        )
        return text if len(urls) == len(NAMES) else f"{START_OVER}\n{text}"

    async def serve_page(self) -> None:
        """Serve the web UI and its buttons, and the commands of other terminals."""
        files = Files(lambda: map(self.client_url, NAMES), has_buttons=True)
        buttons = [
            Route(
                f"/members/{name}/{command}".encode(), {b"POST": partial(self.obey, name, command)}
            )
            for name in NAMES
            for command in COMMANDS
        ]
        members = Route(b"/members", {b"GET": self.show_members})
        router = Router(
            cors.allow_options([members, *buttons, *routes(Ports.CLIENT, files=files)], greet)
        )
        listener = Listener(cors.wrap(router, frozenset(), frozenset()), clock=time.time)
        await listener.start(bind("127.0.0.1", self.page_port), bind(str(CONTROL)))

    async def launch(self, name: str) -> None:
        """Start the process of a member, which appends to its log."""
        check_ports(self.ports[name], self.ports[name] + 2)
        peers = {each: f"http://127.0.0.1:{port + 1}" for each, port in self.ports.items()}
        flags = {
            "name": name,
            "data-dir": DIRECTORY / f"{name}.etcd",
            "listen-client-urls": self.client_url(name),
            "advertise-client-urls": self.client_url(name),
            "listen-peer-urls": f"http://127.0.0.1:{self.ports[name] + 2}",
            "initial-advertise-peer-urls": peers[name],
            "initial-cluster": ",".join(f"{each}={url}" for each, url in peers.items()),
            # The web UI talks to the members.
            "cors": f"http://127.0.0.1:{self.page_port},http://localhost:{self.page_port}",
        }
        with log_path(name).open("ab") as log:
            self.processes[name] = await asyncio.create_subprocess_exec(
                # With -P, sources in the current directory do not hide a compiled installation.
                *(sys.executable, "-P", "-m", "pyetcd"),
                *(f"--{flag}={value}" for flag, value in flags.items()),
                stdin=asyncio.subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                # Otherwise Ctrl-C would reach the members, and `stop` would be their second signal.
                start_new_session=True,
            )

    async def wait_ready(self, name: str) -> None:
        """Wait until a member is healthy; without quorum, until it responds."""
        while True:
            status = await health_status(self.ports[name])
            connected = [each for each in NAMES if self.state(each) == "running"]
            if status == 200 or (status and len(connected) * 2 < len(NAMES)):
                return
            if name not in self.running():
                last_line = log_path(name).read_text(errors="replace").rstrip().rpartition("\n")[2]
                raise LocalClusterError(
                    f"{name} has exited; {log_path(name)} ends with: {last_line}"
                )
            await asyncio.sleep(POLL_SECONDS)

    def show_members(self, request: Request) -> None:
        """Respond with the state of each member."""
        states = {name: self.state(name) for name in NAMES}
        request.respond(200, b"Content-Type: application/json\r\n", json.dumps(states).encode())

    def state(self, name: str) -> str:
        """Return what the commands have done to a member."""
        if name not in self.running():
            return "killed"
        if name in self.paused:
            return "paused"
        return "isolated" if name in self.network.unplugged else "running"

    def obey(self, name: str, command: str, request: Request) -> None:
        """Carry out a command, then respond."""

        async def carry_out() -> None:
            try:
                request.respond(200, body=(await self.change(name, command)).encode())
            except LocalClusterError as refusal:
                error(request, 409, str(refusal).encode())

        # The event loop keeps no reference to a task.
        task = asyncio.create_task(carry_out())
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    async def change(self, name: str, command: str) -> str:
        """Carry out a command, and return what it has done. `start` undoes the other commands."""
        state = self.state(name)
        if command == "start":
            if state == "running":
                raise LocalClusterError(f"{name} is already running")
            async with self.is_launching:
                # Another browser tab may have started it meanwhile.
                if name not in self.running():
                    await self.launch(name)
            self.processes[name].send_signal(signal.SIGCONT)
            self.paused.discard(name)
            self.network.plug_in(name)
            await self.wait_ready(name)
            return f"{name} started"
        if state == "killed":
            raise LocalClusterError(f"{name} is not running")
        if command == "kill":
            self.processes[name].kill()
            await self.processes[name].wait()
            self.paused.discard(name)
            return f"{name} killed"
        if command == "pause":
            self.processes[name].send_signal(signal.SIGSTOP)
            self.paused.add(name)
            return f"{name} paused"
        self.network.unplug(name)
        return f"{name} isolated"

    async def stop(self) -> None:
        """Stop all members; kill those that take too long."""
        running = self.running()
        for process in running.values():
            process.terminate()
            process.send_signal(signal.SIGCONT)
        try:
            async with asyncio.timeout(STOP_SECONDS):
                await asyncio.gather(*(process.wait() for process in running.values()))
        except TimeoutError:
            for process in self.running().values():
                process.kill()

    def running(self) -> dict[str, asyncio.subprocess.Process]:
        """Return the processes that have not exited."""
        return {
            name: process for name, process in self.processes.items() if process.returncode is None
        }

    def client_url(self, name: str) -> str:
        return f"http://127.0.0.1:{self.ports[name]}"


def check_ports(*ports: int) -> None:
    """Raise LocalClusterError if another program uses one of the ports."""
    for port in ports:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                raise LocalClusterError(f"another program uses port {port}; stop it first")


def log_path(name: str) -> Path:
    return DIRECTORY / f"{name}.log"


async def health_status(port: int) -> int:
    """Return the HTTP status of a member's /health, or 0 if it does not respond."""
    try:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
    except OSError:
        return 0
    try:
        writer.write(b"GET /health HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        async with asyncio.timeout(2.0):
            line = await reader.readline()
    except OSError:  # includes TimeoutError
        return 0
    finally:
        writer.close()
    return int(line.split()[1]) if line else 0


async def run(base_port: int) -> None:
    """Run the cluster until a signal arrives."""
    DIRECTORY.mkdir(exist_ok=True)
    with socket.socket(socket.AF_UNIX) as probe:
        if probe.connect_ex(str(CONTROL)) == 0:
            raise LocalClusterError("the cluster is already running")
    print(
        f"Starting three members. Logs: {' '.join(str(log_path(name)) for name in NAMES)}",
        flush=True,
    )
    cluster = asyncio.create_task(LocalCluster(base_port).run())
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        asyncio.get_running_loop().add_signal_handler(number, cluster.cancel)
    await asyncio.wait([cluster])
    if not cluster.cancelled():
        cluster.result()


def send(command: str, name: str) -> str:
    """Send a command to the running cluster and return its response."""
    with socket.socket(socket.AF_UNIX) as connection:
        try:
            connection.connect(str(CONTROL))
        except OSError:
            raise LocalClusterError("no cluster is running; start one with: make run") from None
        connection.sendall(f"POST /members/{name}/{command} HTTP/1.0\r\n\r\n".encode())
        head, _, answer = connection.makefile(newline="").read().partition("\r\n\r\n")
    if " 200 " not in head:
        raise LocalClusterError(answer.strip() or "the cluster has stopped")
    return answer


def main() -> None:
    parser = argparse.ArgumentParser(description="Run three members on this machine.")
    parser.add_argument("command", choices=("run", *COMMANDS), nargs="?", default="run")
    parser.add_argument("member", choices=NAMES, nargs="?", default=NAMES[0])
    parser.add_argument("--base-port", type=int, default=2379, help="client port of infra0 (2379)")
    options = parser.parse_args()
    try:
        if options.command == "run":
            asyncio.run(run(options.base_port))
        else:
            print(send(options.command, options.member))
    except LocalClusterError as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
