"""Starts, kills, pauses and queries members as separate processes.

The tests use only the command line and the HTTP API of members. So they also run with another
server of etcd's v2 API: `PYETCD_COMMAND='/usr/bin/etcd --enable-v2' make test-slow`.

Each member has its own free ports, data directory and log file. A `Cluster` ends its processes at
the end of its `with` block. Tests wait for a condition with `wait_for`, and never for a fixed time.
"""

import atexit
import http.client
import json
import os
import re
import shlex
import signal
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self
from urllib.parse import quote, urlencode, urlsplit

_OTHER_COMMAND = shlex.split(os.environ.get("PYETCD_COMMAND", ""))
OTHER_SERVER = bool(_OTHER_COMMAND)
COMMAND = _OTHER_COMMAND or [sys.executable, "-m", "pyetcd"]
# The PYTHONPATH of members that run modules of the tests.
IMPORT_PATH = os.pathsep.join(sys.path)
# After SIGTERM, a member exits with 0 or, like etcd, by the signal.
CLEAN_EXITS = (0, -signal.SIGTERM)
# A member starts within a second, but the machine may be busy.
START_SECONDS = 30.0
REQUEST_SECONDS = 20.0
WAIT_SECONDS = 30.0
POLL_SECONDS = 0.02
LOG_LINES_SHOWN = 15

# The errors of a request to a member that is down, starting or paused.
NO_ANSWER = (OSError, http.client.HTTPException)


class Cluster:
    """A cluster of `size` members, which runs during its `with` block."""

    def __init__(
        self,
        directory: Path,
        *,
        size: int = 3,
        flags: Iterable[str] = (),
        token: str = "test",
        command: list[str] = COMMAND,
    ) -> None:
        """`command` is the program without its flags."""
        self.directory = directory
        self.command = command
        self.flags = list(flags)
        self.token = token
        self.members = [self._member(f"infra{number}") for number in range(size)]
        self._flag(self.members, state="new")

    def __enter__(self) -> Self:
        try:
            self.start()
            self.leader()
        except BaseException as error:
            self._close(error)
            raise
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        self._close(error)

    def start(self) -> None:
        """Start all members that do not run, and wait until all of them are healthy."""
        for member in self.members:
            if not member.running:
                member.start()
        for member in self.members:
            member.wait_serving()

    def leader(self, seconds: float = START_SECONDS) -> Member:
        """Wait for a leader, and return it."""
        return wait_for(self._find_leader, seconds, "a leader")

    def followers(self) -> list[Member]:
        """Return the running members except the leader."""
        leader = self.leader()
        return [member for member in self.answering() if member is not leader]

    def move_leader(self, successor: Member) -> bool:
        """Ask the leader to transfer its leadership, and return whether that succeeded.

        A transfer fails if it takes longer than the election timeout, for example on a busy disk.
        """
        target = {"targetID": str(successor.member_id())}
        answer = self.leader().request("POST", "/v3/maintenance/transfer-leadership", body=target)
        return answer.status == http.client.OK

    def answering(self) -> list[Member]:
        """Return the members that run and are not paused."""
        return [member for member in self.members if member.running and not member.paused]

    def new_member(self, name: str, *, state: str = "existing") -> Member:
        """Return another member with the flags for joining. It is not started yet."""
        member = self._member(name)
        self.members.append(member)
        self._flag([member], state=state)
        return member

    def wait_agreed(self, seconds: float = START_SECONDS) -> None:
        """Wait until all running members have the same keys and index."""
        wait_for(self._agreed, seconds, "the members to have the same keys")

    def wait_connected(self) -> None:
        """Wait until each member knows that all others have started, and is connected to them.

        Until then, a member can refuse membership changes, even if all members are healthy.
        """
        running = self.answering()

        def is_connected(member: Member) -> bool:
            listed = member.request("GET", "/v2/members").json()["members"]
            page = member.request("GET", "/metrics").body.decode()
            peers = re.findall(r"^etcd_network_active_peers\S+ 1$", page, re.MULTILINE)
            return (
                all(listed_member["name"] for listed_member in listed)
                and len(peers) == len(running) - 1
            )

        wait_for(lambda: all(map(is_connected, running)), START_SECONDS, "the members to connect")

    def _agreed(self) -> bool:
        states = [member.contents() for member in self.answering()]
        return all(state == states[0] for state in states)

    def _find_leader(self) -> Member | None:
        for member in self.answering():
            try:
                if member.is_leader():
                    return member
            except NO_ANSWER:
                continue
        return None

    def _member(self, name: str) -> Member:
        return Member(name, self.directory, self.command)

    def _flag(self, members: list[Member], *, state: str) -> None:
        for member in members:
            member.set_cluster(self.members, state, self.token, self.flags)

    def _close(self, error: BaseException | None) -> None:
        for member in self.members:
            if error is not None:
                error.add_note(member.log_end())
            member.close()


class Member:
    """A member with its flags, data directory, URLs and log. Its process can be restarted."""

    def __init__(self, name: str, directory: Path, command: list[str] = COMMAND) -> None:
        self.name = name
        self.directory = directory
        self.data_dir = directory / f"{name}.etcd"
        self.log_path = directory / f"{name}.log"
        self.client_url = f"http://127.0.0.1:{free_port()}"
        self.peer_url = f"http://127.0.0.1:{free_port()}"
        self.flags = self.own_flags()
        # The program without its flags.
        self.command = command
        self.environment: dict[str, str] = {}
        self.paused = False
        # The TLS settings for requests to https URLs.
        self.tls: ssl.SSLContext | None = None
        self.process: subprocess.Popen[bytes] | None = None

    # The process

    def own_flags(self) -> list[str]:
        """Return the flags with the name, data directory and URLs of this member."""
        return [
            "-name",
            self.name,
            "-data-dir",
            str(self.data_dir),
            "-listen-client-urls",
            self.client_url,
            "-advertise-client-urls",
            self.client_url,
            "-listen-peer-urls",
            self.peer_url,
            "-initial-advertise-peer-urls",
            self.peer_url,
        ]

    def set_cluster(
        self, members: Iterable[Member], state: str, token: str, flags: Iterable[str]
    ) -> None:
        """Set the flags for the start in a cluster."""
        self.flags = [
            *self.own_flags(),
            "-initial-cluster-token",
            token,
            "-initial-cluster",
            ",".join(f"{member.name}={member.peer_url}" for member in members),
            "-initial-cluster-state",
            state,
            *flags,
        ]

    @property
    def running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def start(self) -> None:
        """Start the process without waiting for it. Its output is appended to the log."""
        assert not self.running, f"{self.name} is already running"
        inherited = {name: text for name, text in os.environ.items() if not name.startswith("ETCD")}
        program, *rest = self.command
        if os.path.dirname(program):
            program = os.path.abspath(program)  # The member runs in another directory.
        with self.log_path.open("ab") as log:
            self.process = subprocess.Popen(
                [program, *rest, *self.flags],
                cwd=self.directory,
                env=inherited | self.variables(),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def variables(self) -> dict[str, str]:
        """Return the environment variables that the next process gets besides inherited ones."""
        return self.environment

    def wait_serving(self, seconds: float = START_SECONDS) -> None:
        """Wait until the member reports that it is healthy."""
        wait_for(self._healthy, seconds, f"{self.name} to be healthy")

    def wait_exit(self, seconds: float = START_SECONDS) -> int:
        """Wait until the process has ended, and return its exit code."""
        assert self.process is not None, f"{self.name} was never started"
        return self.process.wait(seconds)

    def kill(self) -> None:
        """End the process with SIGKILL."""
        self._signal(signal.SIGKILL)
        self.wait_exit()
        self.paused = False

    def terminate(self) -> None:
        """End the process with SIGTERM, and check its exit code."""
        self._signal(signal.SIGTERM)
        code = self.wait_exit()
        assert code in CLEAN_EXITS, f"{self.name} ended with {code} after SIGTERM"

    def stop(self) -> None:
        """Pause the process with SIGSTOP. Its connections stay open."""
        self._signal(signal.SIGSTOP)
        self.paused = True

    def cont(self) -> None:
        """Continue after `stop`."""
        self._signal(signal.SIGCONT)
        self.paused = False

    def close(self) -> None:
        """Kill the process if it runs."""
        if self.running:
            self.kill()

    def _signal(self, number: signal.Signals) -> None:
        assert self.process is not None, f"{self.name} was never started"
        self.process.send_signal(number)

    def descriptors(self) -> list[str]:
        """Return the open file descriptors of the process."""
        assert self.process is not None, f"{self.name} was never started"
        return os.listdir(f"/proc/{self.process.pid}/fd")

    @property
    def log(self) -> str:
        """The output of all processes of this member."""
        return self.log_path.read_text(errors="replace") if self.log_path.exists() else ""

    def files(self) -> list[Path]:
        """Return the data files, without locks and the empty database of etcd 3."""
        found = self.data_dir.rglob("*")
        return sorted(
            path for path in found if path.is_file() and not re.search(r"lock|^db$", path.name)
        )

    def log_end(self) -> str:
        """Return the last lines of the log, for the report of a failed test."""
        lines = self.log.splitlines()[-LOG_LINES_SHOWN:]
        return "\n".join([f"--- {self.name}: the last lines of its log", *lines])

    # Its API

    def request(
        self,
        method: str,
        path: str,
        *,
        form: Mapping[str, object] | None = None,
        body: object = None,
        seconds: float = REQUEST_SECONDS,
    ) -> Response:
        """Send a request with `form` fields or a JSON `body` to the client port."""
        return request(
            self.client_url + path, method, form=form, body=body, seconds=seconds, tls=self.tls
        )

    def get(self, key: str, **query: object) -> Response:
        return self.request("GET", key_path(key, **query))

    def put(self, key: str, value: str, **form: object) -> Response:
        return self.request("PUT", key_path(key), form={"value": value} | form)

    def value(self, key: str, **query: object) -> str | None:
        """Return the value of a key, or None if it does not exist."""
        answer = self.get(key, **query)
        if answer.status == http.client.NOT_FOUND:
            return None
        assert answer.status == http.client.OK, f"GET {key}: {answer.status} {answer.body!r}"
        value: str = answer.json()["node"]["value"]
        return value

    def stats(self) -> dict[str, Any]:
        """Return `/v2/stats/self`, which has the member's ID and role."""
        answer: dict[str, Any] = self.request("GET", "/v2/stats/self", seconds=2.0).json()
        return answer

    def member_id(self) -> int:
        return int(self.stats()["id"], 16)

    def is_leader(self) -> bool:
        return bool(self.stats()["state"] == "StateLeader")

    def wait_backed_up(self) -> None:
        """Wait until the continuous backup has all writes that were acknowledged so far."""
        now = time.time()

        def is_covered() -> bool:
            page = self.request("GET", "/metrics").body.decode()
            (covered,) = re.findall(r"\n\w+_changes_last_success_timestamp_seconds (\S+)", page)
            return float(covered) > now

        wait_for(is_covered, 30, "the continuous backup")

    def raft_index(self) -> int:
        """Return the Raft index of a local read, or 0 without an answer."""
        try:
            return int(self.get("/").headers["X-Raft-Index"])
        except NO_ANSWER:
            return 0

    def contents(self) -> tuple[int, object]:
        """Return the etcd index and all keys, without `ttl`, which changes with time."""
        answer = self.get("/", recursive="true", sorted="true")
        return int(answer.headers["X-Etcd-Index"]), without_ttl(answer.json()["node"])

    def _healthy(self) -> bool:
        if not self.running:
            code = None if self.process is None else self.process.returncode
            raise AssertionError(f"{self.name} ended with {code}\n{self.log_end()}")
        try:
            health = self.request("GET", "/health", seconds=2.0).json()["health"]
            return str(health) == "true" and self._has_published()
        except (*NO_ANSWER, ValueError, KeyError):
            return False

    def _has_published(self) -> bool:
        """Return whether the cluster knows the client URLs of this member."""
        answer = self.request("GET", "/v2/members", seconds=2.0)
        if answer.status != http.client.OK:
            return True  # only root may read the list
        return all(
            entry["clientURLs"]
            for entry in answer.json()["members"]
            if self.peer_url in entry["peerURLs"]
        )


@dataclass(slots=True)
class Response:
    """A response."""

    status: int
    headers: http.client.HTTPMessage
    body: bytes

    def json(self) -> Any:
        return json.loads(self.body)


def request(
    url: str,
    method: str = "GET",
    *,
    form: Mapping[str, object] | None = None,
    body: object = None,
    seconds: float = REQUEST_SECONDS,
    tls: ssl.SSLContext | None = None,
    token: str = "",
) -> Response:
    """Send a request on a new connection."""
    parts = urlsplit(url)
    headers, content = {}, None
    if form is not None:
        headers, content = {"Content-Type": "application/x-www-form-urlencoded"}, urlencode(form)
    elif body is not None:
        headers, content = {"Content-Type": "application/json"}, json.dumps(body)
    if token:
        headers["Authorization"] = token
    connection = (
        http.client.HTTPConnection(parts.netloc, timeout=seconds)
        if parts.scheme == "http"
        else http.client.HTTPSConnection(parts.netloc, timeout=seconds, context=tls)
    )
    try:
        target = parts.path + (f"?{parts.query}" if parts.query else "")
        connection.request(method, target, content, headers)
        answer = connection.getresponse()
        return Response(answer.status, answer.headers, answer.read())
    finally:
        connection.close()


def key_path(key: str, **query: object) -> str:
    """Return the path and query of a request for a key."""
    path = "/v2/keys/" + quote(key.lstrip("/"))
    return f"{path}?{urlencode(query)}" if query else path


def wait_for[T](
    predicate: Callable[[], T | None], seconds: float = WAIT_SECONDS, what: str = "a condition"
) -> T:
    """Call `predicate` until its result is true, and return it. Fail after `seconds`."""
    deadline = time.monotonic() + seconds
    while True:
        answer = predicate()
        if answer:
            return answer
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {seconds:.0f} s for {what}")
        time.sleep(POLL_SECONDS)


# They stay reserved until this process ends.
_ports = ExitStack()
atexit.register(_ports.close)


def free_port() -> int:
    """Return an unused port, which no other caller gets."""
    # Not at the top, because most programs that use this module need no server of their own.
    from pyetcd.testing.network import Port

    return _ports.enter_context(closing(Port())).number


def reserve_port(port: int) -> bool:
    """Keep `free_port` in any process from returning this port. Return False if it is taken."""
    reservation = socket.socket(type=socket.SOCK_DGRAM)
    try:
        reservation.bind(("127.0.0.1", port))
    except OSError:
        reservation.close()
        return False
    _ports.enter_context(reservation)
    return port_is_free(port)


def port_is_free(port: int) -> bool:
    """Return whether a server could listen on this port."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def without_ttl(node: Any) -> Any:
    """Return a node and its children without `ttl`."""
    kept = {name: field for name, field in node.items() if name not in ("ttl", "nodes")}
    return kept | {"nodes": [without_ttl(child) for child in node.get("nodes", [])]}


def last_number(pattern: str, text: str) -> int:
    """Return the number in the last match of a pattern with one group, or 0."""
    found = re.findall(pattern, text)
    return int(found[-1]) if found else 0
