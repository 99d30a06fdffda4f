"""A simulated administrator, who enables auth and then changes users and roles."""

import json
from collections.abc import Callable
from random import Random
from typing import Final

from raft.sim import MILLISECOND, SECOND, Unsafe, World
from scripts.sim.actor import Actor
from scripts.sim.network.wire import Answer, Call, Credential, json_request
from scripts.sim.records.v2_rights import hash_of
from scripts.sim.v2.clients import Find
from scripts.sim.v2.request_checker import RequestChecker

ROOT: Final[Credential] = ("root", "toor")
USERS: Final = ("alice", "bob")
# The passwords that users switch between. Clients pick one at random, so some logins fail.
PASSWORDS: Final = ("p1", "p2")

# The key patterns that guests may access initially: everything except the private keys
_OPEN: Final = ("/r/*", "/t/*", "/c/*", "/q*", "/d/*", "/h/*", "/p/*")
_TIMEOUT_US: Final = 10 * SECOND


class AuthAdmin(Actor):
    """Enables v2 authentication as root, and then keeps changing users and roles."""

    def __init__(
        self, world: World, checker: RequestChecker, find: Find, mean_seconds: float
    ) -> None:
        """Start making changes, with a mean interval of `mean_seconds`.

        `find` picks the member that receives each request.
        """
        super().__init__(world, "accountant", mean_seconds * SECOND)
        self._checker = checker
        self._find = find
        # The remaining setup requests, the last of which enables auth.
        self._steps = [
            _put("users/root", user="root", password=ROOT[1]),
            _put("roles/guest", role="guest", permissions=_rights(_OPEN, _OPEN)),
            _put("roles/owner", role="owner", permissions=_rights(("/a*",), ("/a/*",))),
            _put("users/alice", user="alice", password="p1", roles=["owner"]),
            _put("users/bob", user="bob", password="p1"),
            ("PUT", "enable", ""),
        ]

    def _act(self) -> None:
        member = self._find()
        if member is None:
            self._rest()
            return
        is_ready = not self._steps
        step = self._draw(self._random) if is_ready else self._steps[0]
        rights_index = self._checker.history.rights_index

        def answered(answer: Answer) -> None:
            self._check_answer(answer, step, rights_index)
            if not is_ready and answer.status in (200, 201, 409):
                self._steps.pop(0)
            go_on()

        def go_on() -> None:
            if not was_left:
                was_left.append(True)
                self._rest()

        def give_up() -> None:
            if not was_left:
                call.hang_up()
                go_on()

        was_left: list[bool] = []
        delay = self._random.randrange(3 * MILLISECOND)
        call = Call(self._world, delay, on_answer=answered, on_lost=go_on)
        method, page, body = step
        self._world.trace(f"root asks {method} {page} {body}")
        member.open(call, json_request(method, f"/v2/auth/{page}", body, ROOT))
        self._world.clock.after(_TIMEOUT_US, give_up)

    def _check_answer(self, answer: Answer, step: tuple[str, str, str], rights_index: int) -> None:
        self._world.count(f"changes of auth answered {answer.status}")
        self._world.trace(f"root is answered {answer.status}")
        if answer.status in (200, 201):
            done_index = self._checker.history.rights_index
            if done_index == rights_index and not self._sets_current_password(step):
                raise Unsafe(f"{step} was acknowledged, and nothing has changed")
            self._checker.raise_answered_index(done_index)
        elif answer.status not in (400, 401, 403, 404, 409, 500):
            raise Unsafe(f"{step} is answered {answer}")

    def _sets_current_password(self, step: tuple[str, str, str]) -> bool:
        """Simulated hashes have no salt, so such a request succeeds without a change."""
        body, history = json.loads(step[2] or "{}"), self._checker.history
        stored, _ = history.rights(history.rights_index).users.get(body.get("user"), ("", ()))
        return "password" in body and stored == hash_of(body["password"])

    def _draw(self, rng: Random) -> tuple[str, str, str]:
        user = rng.choice(USERS)
        kinds: tuple[Callable[[Random, str], tuple[str, str, str]], ...]
        kinds = (self._draw_role, self._draw_role, self._draw_pattern, self._draw_password)
        if rng.random() < 0.1:
            return ("PUT", "enable", "") if rng.random() < 0.7 else ("DELETE", "enable", "")
        return rng.choice(kinds)(rng, user)

    def _draw_role(self, rng: Random, user: str) -> tuple[str, str, str]:
        if rng.random() < 0.5:
            return _put(f"users/{user}", user=user, grant=["owner"])
        return _put(f"users/{user}", user=user, revoke=["owner"])

    def _draw_pattern(self, rng: Random, user: str) -> tuple[str, str, str]:
        role, pattern = rng.choice((("owner", "/a/*"), ("owner", "/a/1"), ("guest", "/c/*")))
        # Unlike "/a*", the pattern "/a" does not permit recursive reads.
        reads = (rng.choice(("/a", "/a*")),) if role == "owner" else ()
        change = _rights(reads, (pattern,))
        if rng.random() < 0.5:
            return _put(f"roles/{role}", role=role, grant=change)
        return _put(f"roles/{role}", role=role, revoke=change)

    def _draw_password(self, rng: Random, user: str) -> tuple[str, str, str]:
        return _put(f"users/{user}", user=user, password=rng.choice(PASSWORDS))


def _put(page: str, **fields: object) -> tuple[str, str, str]:
    return "PUT", page, json.dumps(fields)


def _rights(read: tuple[str, ...], write: tuple[str, ...]) -> object:
    return {"kv": {"read": list(read), "write": list(write)}}
