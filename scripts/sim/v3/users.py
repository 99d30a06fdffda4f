"""A user of the v3 API whose permissions change, and the administrator who changes them."""

from functools import partial
from random import Random
from typing import Final

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.auth import Permission, Type, UserAddOptions
from pyetcd.protocol.messages.auth_service import (
    AuthDisableRequest,
    AuthEnableRequest,
    AuthRoleAddRequest,
    AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest,
    AuthUserAddRequest,
    AuthUserGrantRoleRequest,
    AuthUserRevokeRoleRequest,
)
from pyetcd.protocol.messages.rpc import PutRequest, RangeRequest
from pyetcd.protocol.v3_errors import FAILED_PRECONDITION, PERMISSION_REFUSED, V3Error
from raft.sim import SECOND, World
from scripts.sim.actor import Actor
from scripts.sim.network.wire import Credential
from scripts.sim.records.v3 import V3History
from scripts.sim.records.v3_rights import PRIVATE, USER
from scripts.sim.v3.channel import Find

_ROLE: Final = "owner"


class V3Admin(Actor):
    """Enables auth, and then changes what `USER` may do."""

    def __init__(self, world: World, find: Find, root: Credential, mean_seconds: float) -> None:
        """Start making changes, with a mean interval of `mean_seconds`.

        `find` must return a channel that identifies itself as `root`. That user need not exist yet,
        because the first request creates it.
        """
        super().__init__(world, "v3 admin", mean_seconds * SECOND)
        self._find = find
        self._first_steps: list[tuple[str, Message]] = [
            ("Auth.UserAdd", AuthUserAddRequest(*root)),
            ("Auth.UserGrantRole", AuthUserGrantRoleRequest(root[0], "root")),
            ("Auth.UserAdd", AuthUserAddRequest(USER, options=UserAddOptions(no_password=True))),
            ("Auth.RoleAdd", AuthRoleAddRequest(_ROLE)),
            ("Auth.AuthEnable", AuthEnableRequest()),
        ]

    def _act(self) -> None:
        channel = self._find()
        if channel is None:
            self._rest()
        elif self._first_steps:
            # Repeat each setup step until it succeeds or turns out to have been applied already.
            channel.ask(*self._first_steps[0], self._prepared)
        else:
            channel.ask(*self._draw(self._random), lambda _: self._rest())

    def _prepared(self, response: object) -> None:
        if not isinstance(response, V3Error) or response.code == FAILED_PRECONDITION:
            del self._first_steps[0]
        self._rest()

    def _draw(self, rng: Random) -> tuple[str, Message]:
        kind = rng.choice((Type.READ, Type.WRITE, Type.READWRITE, Type.READWRITE))
        grant = AuthRoleGrantPermissionRequest(_ROLE, Permission(kind, *PRIVATE))
        changes: tuple[tuple[str, Message], ...] = (
            ("Auth.RoleGrantPermission", grant),
            ("Auth.RoleRevokePermission", AuthRoleRevokePermissionRequest(_ROLE, *PRIVATE)),
            ("Auth.UserGrantRole", AuthUserGrantRoleRequest(USER, _ROLE)),
            ("Auth.UserGrantRole", AuthUserGrantRoleRequest(USER, _ROLE)),
            ("Auth.UserRevokeRole", AuthUserRevokeRoleRequest(USER, _ROLE)),
        )
        if rng.random() < 0.1:
            changes = (
                ("Auth.AuthDisable", AuthDisableRequest()),
                ("Auth.AuthEnable", AuthEnableRequest()),
            )
        return rng.choice(changes)


class V3User(Actor):
    """Reads and writes private keys as `USER`, and checks that permissions are enforced."""

    def __init__(self, world: World, history: V3History, find: Find) -> None:
        """Start the user. `find` must return a channel that is authenticated as `USER`."""
        super().__init__(world, "v3 user", world.options.think_us)
        self._history = history
        self._find = find
        self._values = 0

    def _act(self) -> None:
        channel = self._find()
        if channel is None:
            self._rest()
            return
        done = partial(self._answered, self._history.rights.last_change)
        if self._random.random() < 0.5:
            channel.ask("KV.Range", RangeRequest(*PRIVATE), partial(done, None))
        else:
            self._values += 1
            put = PutRequest(b"private/%d" % self._random.randrange(3), b"%d" % self._values)
            channel.ask("KV.Put", put, partial(done, put))

    def _answered(self, first: int, put: PutRequest | None, response: object) -> None:
        """Check a response against the permissions in effect since change number `first`."""
        is_refused = isinstance(response, V3Error) and response.args == PERMISSION_REFUSED
        if is_refused or not isinstance(response, V3Error):
            self._world.count("v3 requests refused" if is_refused else "v3 requests permitted")
            self._history.rights.require(first, write=put is not None, permitted=not is_refused)
            if put is not None and is_refused:
                self._history.refuse(put.key, put.value)
        self._rest()
