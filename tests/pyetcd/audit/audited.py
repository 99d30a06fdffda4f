"""A member with an audit log, in a thread of the test's process."""

import asyncio
import base64
import json
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path
from typing import Any

from pyetcd.embed import Server
from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages import auth_service as auth
from pyetcd.v3.methods import METHODS
from pyetcd.v3.row import Json
from scripts.harness.processes import free_port, wait_for

PASSWORD = "hunter2"


def read_records(directory: Path, pattern: str = "*.log") -> list[Any]:
    texts = [path.read_text("ascii") for path in directory.glob(pattern)]
    # The last line may be incomplete while the member is writing.
    records = [json.loads(line) for text in texts for line in text.split("\n")[:-1]]
    return sorted(records, key=lambda record: record["time"])


def basic(user: str, password: str = PASSWORD) -> str:
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


class Audited:
    def __init__(self, directory: Path, port: int) -> None:
        self.directory = directory
        self.port = port
        self.url = f"http://127.0.0.1:{port}"

    @contextmanager
    def open(self, verb: str, path: str, body: str, token: str) -> Iterator[HTTPResponse]:
        headers = {"Content-Type": "application/json"} | ({"Authorization": token} if token else {})
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=20)) as connection:
            connection.request(verb, path, body, headers)
            yield connection.getresponse()

    def http(self, verb: str, path: str, body: object = None, token: str = "") -> int:
        with self.open(verb, path, "" if body is None else json.dumps(body), token) as response:
            return response.status

    def get(self, path: str) -> str:
        with self.open("GET", path, "", "") as response:
            return response.read().decode()

    def call(self, name: str, request: Message, token: str = "") -> Any:
        """Call a method through the JSON gateway, and return its first response or its error."""
        row = METHODS[name]
        path = row.messages.path if isinstance(row.messages, Json) else row.method.http_paths[0]
        with self.open("POST", path, request.to_json(), token) as response:
            is_endless = name in ("Watch.Watch", "Election.Observe")
            return json.loads(
                response.readline() if is_endless else response.read().split(b"\n")[0]
            )

    def log_in(self, user: str, password: str = PASSWORD) -> Any:
        return self.call("Auth.Authenticate", auth.AuthenticateRequest(user, password)).get("token")

    def secure(self) -> str:
        """Add the users root and alice, enable authentication, and return root's token."""
        for user in ("root", "alice"):
            self.call("Auth.UserAdd", auth.AuthUserAddRequest(user, PASSWORD))
        self.call("Auth.UserGrantRole", auth.AuthUserGrantRoleRequest("root", "root"))
        self.call("Auth.AuthEnable", auth.AuthEnableRequest())
        return self.log_in("root")

    def records(self, **fields: object) -> list[Any]:
        found = read_records(self.directory)
        return [record for record in found if fields.items() <= record.items()]

    def wait_for(self, **fields: object) -> Any:
        return wait_for(lambda: self.records(**fields))[-1]


@contextmanager
def audited(directory: Path, *flags: str) -> Iterator[Audited]:
    """Run a member. Its records are all written once the block has exited."""
    member, peer = Audited(directory / "audit", free_port()), f"http://127.0.0.1:{free_port()}"
    server = Server(
        *("--data-dir=memory:", "--bcrypt-cost=4", "--enable-v2", "--audit-log"),
        f"--audit-log-output={member.directory}",
        *(f"--{name}-client-urls={member.url}" for name in ("listen", "advertise")),
        *(f"--{name}-peer-urls={peer}" for name in ("listen", "initial-advertise")),
        *flags,
    )
    started, stopping = threading.Event(), threading.Event()

    async def run() -> None:
        async with server:
            started.set()
            await asyncio.to_thread(stopping.wait)

    thread = threading.Thread(target=asyncio.run, args=(run(),))
    thread.start()
    try:
        assert started.wait(20)
        yield member
    finally:
        stopping.set()
        thread.join(20)
    assert not thread.is_alive(), "the member did not stop"
