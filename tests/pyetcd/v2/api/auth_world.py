"""The handlers of a member with users, whose password checks and writes wait for the test."""

import base64
import json
from collections.abc import Callable
from typing import Any

from pyetcd.audit.classes import Audit
from pyetcd.audit.http import HttpAudit
from pyetcd.audit.log import AuditLog
from pyetcd.base.passwords import Requester
from pyetcd.base.scheduler import Scheduler
from pyetcd.http import Request, Route, Router
from pyetcd.protocol.v2_errors import RaftInternal
from pyetcd.server.commands import Command, encode
from pyetcd.server.memory.budget import StateBudget
from pyetcd.server.requests.proposals import ReadDone
from pyetcd.server.requests.waiters import Client, Done
from pyetcd.v2.api.audit import V2Describer
from pyetcd.v2.api.authentication import Guard
from pyetcd.v2.api.keys import Keys
from pyetcd.v2.api.users import ROLES, USERS, Accounts
from pyetcd.v2.commands import CreateRole, CreateUser, EnableAuth
from pyetcd.v2.store import Store
from pyetcd.v3.machine.users import V3Auth
from raft import NORMAL
from tests.pyetcd.server.applied import NOW, World, waiter
from tests.support.http import Response, Wire, request

FORM = "Content-Type: application/x-www-form-urlencoded"
EVERYTHING = (("/*",), ("/*",))


class FakePasswords:
    """Computes readable hashes when `run` is called."""

    def __init__(self) -> None:
        self.jobs: list[Callable[[], None]] = []
        # The passwords whose check was started, and those whose check was cancelled.
        self.checked: list[bytes] = []
        self.cancelled: list[bytes] = []
        self.requesters: list[Requester] = []

    def hash(self, password: bytes, done: Callable[[str], None]) -> None:
        self.jobs.append(lambda: done(hash_of(password)))

    def check(
        self, password: bytes, stored: str, requester: Requester, done: Callable[[bool], None]
    ) -> Callable[[], object]:
        self.requesters.append(requester)
        self.checked.append(password)
        self.jobs.append(lambda: done(hash_of(password) == stored))
        return lambda: self.cancelled.append(password)

    def run(self) -> None:
        """Hash and check all waiting passwords."""
        jobs, self.jobs = self.jobs, []
        for job in jobs:
            job()


class AuthWorld:
    """A member and its clients."""

    def __init__(self) -> None:
        self.world = World()
        self.auth = self.world.state.auth
        self.passwords = FakePasswords()
        # The users of the v3 API.
        self.administrators = V3Auth()
        self.guard = Guard(self.auth, self.passwords, self.administrators)
        self.proposals: list[tuple[Command, Done, int]] = []
        # The deadline of each proposal, and whether it was tied to its client
        self.attempts: list[tuple[int, bool]] = []
        # The deadline of each proposal that sets a TTL
        self.timed_deadlines: list[int] = []
        self.readers: list[ReadDone] = []
        # What the event loop would call in its next requester.
        self.soon: list[Callable[[], object]] = []
        self.scheduler = Scheduler(self.call_later, float)
        self.budget = StateBudget(-1, [], float)
        # The targets of requests that the handler for root has received.
        self.passed: list[bytes] = []
        keys, accounts = Keys(self, self.store, self.guard), Accounts(self, self.guard)
        on_keys = {
            b"GET": keys.get,
            b"HEAD": keys.get,
            b"PUT": keys.put,
            b"POST": keys.post,
            b"DELETE": keys.delete,
        }
        audit = HttpAudit(AuditLog(), V2Describer(self.guard.user_of))
        users = audit.observed(USERS, accounts.users, Audit.ADMIN)
        pages = {
            b"/v2/keys": on_keys,
            b"/v2/keys/": on_keys,
            b"/v2/auth/enable": {None: accounts.enable},
            USERS: {None: users},
            USERS + b"/": {None: users},
            ROLES: {None: accounts.roles},
            ROLES + b"/": {None: accounts.roles},
            b"/v2/members": {b"POST": self.guard.root_only(self._members)},
        }
        self.router = Router([Route(path, handlers) for path, handlers in pages.items()])

    def _members(self, to_root: Request) -> None:
        self.passed.append(to_root.target)
        to_root.respond(201)

    # ------------------------------------------------------------------ the server of the handlers

    cluster_id = 0xC1
    raft_index = 12
    term = 3

    @property
    def store(self) -> Store:
        return self.world.store

    def wall_clock(self) -> int:
        return NOW

    def timed(self, done, last_sweep=0):
        self.timed_deadlines.append(last_sweep)
        return lambda result: done(result, 0)

    def latest_cluster_time(self) -> int:
        return NOW

    def propose(
        self, command: Command, done: Done, last_sweep: int = 0, client: object = None
    ) -> None:
        self.attempts.append((last_sweep, client is not None))
        self.proposals.append((command, done, self.auth.revision_in_force))

    def read_index(
        self, done: ReadDone, client: Client | None = None, request: object = None
    ) -> None:
        self.readers.append(done)

    def call_later(self, seconds: float, callback: Callable[[], object]) -> None:
        """Call back in `settle`, but never after a delay, so that a poll has its head and event."""
        if not seconds:
            self.soon.append(callback)

    # ------------------------------------------------------------------------------------ events

    def commit(self) -> None:
        """Apply all proposals."""
        proposals, self.proposals = self.proposals, []
        for command, done, revision in proposals:
            request_id = len(self.world.entries) + 1000
            self.world.applier.waiters[request_id] = waiter(done)
            data = encode(request_id, command, revision)
            self.world.applier.apply([self.world.entry(NORMAL, data)])

    def time_out(self) -> None:
        """Let all proposals time out."""
        proposals, self.proposals = self.proposals, []
        for _, done, _ in proposals:
            done(RaftInternal("etcdserver: request timed out"))

    def settle(self) -> None:
        """Check passwords, apply proposals and confirm reads until nothing waits."""
        while self.passwords.jobs or self.proposals or self.readers or self.soon:
            soon, self.soon = self.soon, []
            for callback in soon:
                callback()
            self.passwords.run()
            self.commit()
            readers, self.readers = self.readers, []
            for done in readers:
                done(None)

    def other(self, command: Command) -> None:
        """Apply a command of another member."""
        result = self.world.run(command)
        assert not isinstance(result, Exception), result

    def with_user(self, name: str, *roles: str) -> AuthWorld:
        """Add a user whose password is `pw-NAME`."""
        self.other(CreateUser(name, hash_of(f"pw-{name}".encode()), roles, False))
        return self

    def with_role(self, name: str, read: tuple[str, ...], write: tuple[str, ...]) -> AuthWorld:
        self.other(CreateRole(name, (read, write), None, None))
        return self

    def enabled(self, *, guests: bool = False) -> AuthWorld:
        """Add root and enable authentication. `guests` have all permissions or none."""
        self.with_user("root")
        if not guests:
            self.with_role("guest", (), ())
        self.other(EnableAuth())
        return self

    # ---------------------------------------------------------------------------------- clients

    def begin(
        self,
        method: str,
        path: str,
        body: object = b"",
        who: str | None = None,
        headers: tuple[str, ...] = (),
        peer: Any = ("127.0.0.1", 4711),
    ) -> Wire:
        """Send a request; `who` is a user with the usual password, or `user:password`."""
        if not isinstance(body, bytes):
            body = json.dumps(body).encode()
        if path.startswith("/v2/keys") and body:
            headers = (*headers, FORM)
        if who is not None:
            headers = (*headers, authorization(who))
        return Wire(self.router, peer=peer).send(request(method, path, body, headers))

    def ask(self, method: str, path: str, *arguments: Any, **keywords: Any) -> Response:
        """Send a request and return the answer."""
        wire = self.begin(method, path, *arguments, **keywords)
        self.settle()
        assert not wire.crashes, wire.crashes
        return wire.response(method)

    def document(self, *arguments: Any, **keywords: Any) -> Any:
        """Send a valid request and return the document in the answer."""
        response = self.ask(*arguments, **keywords)
        assert response.status in (200, 201), response
        return json.loads(response.body)


def hash_of(password: bytes) -> str:
    """Return the hash of a password."""
    return f"hash of {password.hex()}"


def authorization(who: str) -> str:
    """Return the header for `user:password`, or for a user with the password of `with_user`."""
    credential = who if ":" in who else f"{who}:pw-{who}"
    return "Authorization: Basic " + base64.b64encode(credential.encode()).decode()
