"""Simulated v2 clients that read and write keys. Each client rarely switches members."""

from collections.abc import Callable
from functools import partial
from random import Random
from typing import Final

from pyetcd.server.startup.readiness import PATIENCE_SECONDS
from raft.sim import MILLISECOND, SECOND, Unsafe, World
from scripts.sim.actor import Actor
from scripts.sim.member import SimulatedMember
from scripts.sim.network.wire import Answer, Call, Credential
from scripts.sim.v2.request_checker import REGISTERS, Entry, RequestChecker, Session
from scripts.sim.v2.requests import KeyRequest

# How much longer than the member's request timeout a client waits for a response
_PATIENCE_US: Final = 1 * SECOND

# Key prefixes. Each is used for a different mix of requests; see `Client.draw`.
TTL_KEYS: Final = "/t/"
FILES: Final = "/c/"
QUEUE: Final = "/q"
DIRECTORIES: Final = "/d/"
PRIVATE: Final = "/a/"
HIDDEN: Final = "/h/_s/"

Find = Callable[[], SimulatedMember | None]


class Client(Actor):
    """A client that sends one request at a time."""

    def __init__(
        self,
        world: World,
        checker: RequestChecker,
        number: int,
        find: Find,
        credentials: tuple[Credential | None, ...],
    ) -> None:
        """Start a client that picks members with `find`.

        Each request for a private key uses one of `credentials`, chosen at random.
        """
        super().__init__(world, f"client {number}", world.options.think_us)
        self._checker = checker
        self._number = number
        self._find = find
        self._credentials = credentials
        self._session: Session | None = None
        self._attempt = 0

    def _act(self) -> None:
        session = self._session
        if session is None or session.member.process.ended or self._random.random() < 0.02:
            member = self._find()
            if member is None:
                self._session = None
                self._rest()
                return
            session = self._session = Session(member)
        request = self.draw()
        self._attempt += 1
        self._send(session, request)

    def _send(self, session: Session, request: KeyRequest) -> None:
        entry = self._checker.ask(request, session)
        attempt = self._attempt
        call = Call(
            self._world,
            self._random.randrange(3 * MILLISECOND),
            on_answer=partial(self._answered, entry, attempt),
            on_lost=partial(self._lost, attempt),
        )
        self._world.trace(f"client {self._number} asks {request}")
        session.member.open(call, request.encode())
        server = session.member.server
        seconds = server.config.request_timeout_seconds
        if not server.is_ready:
            # The request timeout starts only once the member is ready, so allow for that wait too.
            seconds += PATIENCE_SECONDS
        patience = round(seconds * SECOND) + _PATIENCE_US
        now, rights_index = self._world.clock.now, self._checker.history.rights_index
        give_up = partial(self._give_up, call, session, attempt, now, rights_index)
        self._world.clock.after(patience, give_up)

    def _answered(self, entry: Entry, attempt: int, answer: Answer) -> None:
        what = self._checker.answer(entry, answer)
        self._world.count(f"requests {what}")
        self._world.trace(
            f"client {self._number} is answered {answer.status} at {answer.etcd_index}"
        )
        self._go_on(attempt)

    def _lost(self, attempt: int) -> None:
        self._world.count("requests lost")
        self._session = None
        self._go_on(attempt)

    def _go_on(self, attempt: int) -> None:
        if attempt == self._attempt:
            self._attempt += 1
            self._rest()

    def _give_up(
        self, call: Call, session: Session, attempt: int, asked: int, rights_index: int
    ) -> None:
        """Abandon a request that timed out. Raises Unsafe if the member should have responded.

        A timeout is acceptable if the member was paused or has exited. It is also acceptable if
        permissions have changed, because the member then needs time to authorize the request again.
        """
        if attempt != self._attempt or call.is_over:
            return
        process = session.member.process
        is_same = self._checker.history.rights_index == rights_index
        if process.paused_until <= asked and not process.ended and is_same:
            raise Unsafe(f"{process.server_id:x} has never answered client {self._number}")
        call.hang_up()
        self._lost(attempt)

    # ------------------------------------------------------------------------- request generation

    def draw(self) -> KeyRequest:
        rng, checker = self._random, self._checker
        kinds = (self._on_register, self._on_ttl, self._on_file, self._on_queue)
        private = (self._on_private,) * (6 if len(self._credentials) > 1 else 1)
        kind = rng.choice((*kinds, *kinds, self._on_directory, self._on_hidden, *private))
        return kind(rng, str(rng.randint(1, self._world.options.keys)), checker.new_value())

    def _on_register(self, rng: Random, name: str, value: str) -> KeyRequest:
        key = REGISTERS + name
        match rng.randrange(5):
            case 0 | 1:
                return KeyRequest("PUT", key, {"value": value})
            case 2:
                return KeyRequest("PUT", key, {"value": value, "prevValue": self._guess(key, rng)})
            case 3:
                return KeyRequest("GET", key, {"quorum": "true"})
            case _:
                return KeyRequest("GET", key, is_local=True)

    def _on_ttl(self, rng: Random, name: str, value: str) -> KeyRequest:
        key = TTL_KEYS + name
        ttl = str(rng.randint(1, 3))
        match rng.randrange(7):
            case 0 | 1:
                return KeyRequest("PUT", key, {"value": value, "ttl": ttl})
            case 2:
                fields = {"ttl": ttl, "refresh": "true"}
                if rng.random() < 0.5:
                    fields["prevExist"] = "true"
                return KeyRequest("PUT", key, fields)
            case 3:
                return KeyRequest("PUT", key, {"value": value})
            case 4:
                return KeyRequest("PUT", key, {"value": value, "prevExist": "true", "ttl": ttl})
            case 5:
                return KeyRequest("GET", key, {"quorum": "true"})
            case _:
                return KeyRequest("GET", key, is_local=True)

    def _on_file(self, rng: Random, name: str, value: str) -> KeyRequest:
        key = FILES + name
        guess = self._guess(key, rng)
        at = self._checker.history.present.get(key)
        index = str(at.modified_index if at is not None and rng.random() < 0.7 else 1)
        match rng.randrange(8):
            case 0 | 1:
                return KeyRequest("PUT", key, {"value": value, "prevExist": "false"})
            case 2:
                return KeyRequest("PUT", key, {"value": value, "prevExist": "true"})
            case 3:
                return KeyRequest("PUT", key, {"value": value, "prevIndex": index})
            case 4:
                both = {"prevValue": guess, "prevIndex": index}
                return KeyRequest("PUT", key, {"value": value, **both})
            case 5:
                return KeyRequest("DELETE", key, {"prevValue": guess})
            case 6:
                return KeyRequest("DELETE", key, {"prevIndex": index})
            case _:
                return KeyRequest("DELETE", key)

    def _on_queue(self, rng: Random, name: str, value: str) -> KeyRequest:
        waiting = sorted(key for key in self._checker.history.present if key.startswith(QUEUE))
        match rng.randrange(4):
            case 0:
                return KeyRequest("POST", QUEUE, {"value": value})
            case 1 | 2 if waiting:
                return KeyRequest("DELETE", waiting[0])
            case _:
                fields = {"recursive": "true", "sorted": "true"}
                return KeyRequest("GET", QUEUE, fields, is_local=True)

    def _on_directory(self, rng: Random, name: str, value: str) -> KeyRequest:
        directory = DIRECTORIES + name
        match rng.randrange(6):
            case 0 | 1 | 2:
                return KeyRequest("PUT", f"{directory}/{rng.choice('xy')}", {"value": value})
            case 3:
                return KeyRequest("DELETE", directory, {"recursive": "true"})
            case 4:
                fields = {"recursive": "true", "quorum": "true"}
                return KeyRequest("GET", directory, fields)
            case _:
                return KeyRequest("GET", directory, {"recursive": "true"}, is_local=True)

    def _on_private(self, rng: Random, name: str, value: str) -> KeyRequest:
        key, credential = PRIVATE + name, rng.choice(self._credentials)
        match rng.randrange(5):
            case 0 | 1:
                return KeyRequest("PUT", key, {"value": value}, credential)
            case 2:
                return KeyRequest("GET", key, {"quorum": "true"}, credential)
            case 3:
                fields = {"recursive": "true"}
                return KeyRequest("GET", PRIVATE[:-1], fields, credential, is_local=True)
            case _:
                return KeyRequest("GET", key, {}, credential, is_local=True)

    def _on_hidden(self, rng: Random, name: str, value: str) -> KeyRequest:
        return KeyRequest("PUT", HIDDEN + name, {"value": value})

    def _guess(self, key: str, rng: Random) -> str:
        """Return a value for `prevValue`: usually the key's current value, else a random one."""
        version = self._checker.history.present.get(key)
        if version is not None and rng.random() < 0.7:
            return version.value
        return str(rng.randint(1, 1000))
