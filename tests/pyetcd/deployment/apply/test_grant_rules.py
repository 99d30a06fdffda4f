"""Whatever users and roles exist, a grant gives its prefixes to its user and to nobody else."""

import asyncio
from contextlib import nullcontext, suppress
from copy import deepcopy
from itertools import compress, product
from pathlib import Path
from types import SimpleNamespace

import pytest

from pyetcd.client import ClientError
from pyetcd.deployment import InitError
from pyetcd.deployment.apply import grants

pytestmark = pytest.mark.sampled

PREFIXES = ["a/", "b/"]


class Deployment:
    """A folder with pending grants, and a cluster that fails after some changes."""

    admin = Path("admin")

    def __init__(self, users: dict[str, set[str]], roles: dict[str, set[str]]) -> None:
        self.users, self.roles = deepcopy(users), deepcopy(roles)
        self.client_list, self.saved = self, {"app": PREFIXES}

    def apply(self, changes: int = 99, *, is_serving: bool = True) -> list[str]:
        self.pending_grants, self._changes, said = self.saved, changes, []
        cluster = SimpleNamespace(
            view=lambda: SimpleNamespace(is_serving=is_serving),
            change=lambda _, call: asyncio.run(call(self)),
        )
        grants.make(self, cluster, said.append)
        return said

    def set_grant(self, user: str, prefixes: list[str]) -> None:
        self.pending_grants = self.pending_grants | {user: prefixes}

    def save(self) -> None:
        self.saved = {user: prefixes for user, prefixes in self.pending_grants.items() if prefixes}

    async def user_list(self) -> list[str]:
        return sorted(self.users)

    async def role_list(self) -> list[str]:
        return sorted(self.roles)

    async def user_get(self, user: str) -> list[str]:
        return sorted(self.users[user])

    async def role_get(self, role: str) -> list[str]:
        return sorted(self.roles[role])

    async def role_add(self, role: str) -> None:
        self._admit(role not in self.roles)
        self.roles[role] = set()

    async def user_add(self, user: str, password: str | None) -> None:
        self._admit(user not in self.users and password is None)
        self.users[user] = set()

    async def user_grant_role(self, user: str, role: str) -> None:
        self._admit(role in self.roles)
        self.users[user] = {*self.users[user], role}

    async def role_grant_permission(self, role: str, access: str, key: str, prefix=False) -> None:
        self._admit(access == "readwrite" and prefix)
        self.roles[role].add(key)

    def _admit(self, is_valid: bool) -> None:
        assert is_valid
        self._changes -= 1
        if self._changes < 0:
            raise ClientError("connection lost")


@pytest.mark.parametrize("keys", [set(), {"secret/"}, {*PREFIXES}])
def test_existing_role_is_used_only_if_nobody_gains_anything_else(keys: set[str]) -> None:
    names, roles = ("ann", "app", "zoe"), {"admin": {"admin/"}, "app": keys}
    for held in product((None, {"admin"}, {"app"}, {"admin", "app"}), repeat=3):
        users = dict(compress(zip(names, held, strict=True), held))
        holders = {name for name in users if "app" in users[name]}
        leaks = holders - {"app"} or (keys and not holders)
        deployment = Deployment(users, roles)
        with pytest.raises(InitError, match="another purpose") if leaks else nullcontext():
            deployment.apply()
        granted = users | {"app": {*users.get("app", ()), "app"}}
        assert deployment.users == (users if leaks else granted)
        assert deployment.roles == (roles if leaks else roles | {"app": {*keys, *PREFIXES}})
        assert bool(deployment.saved) == bool(leaks)


@pytest.mark.parametrize("changes", range(10))
def test_grants_stay_pending_until_they_are_complete(changes: int) -> None:
    deployment = Deployment({}, {})
    deployment.saved["web"] = ["c/"]
    with pytest.raises(InitError, match=r"(?s)app access: .* no reachable quorum.*web access"):
        deployment.apply(is_serving=False)
    assert not deployment.roles
    with suppress(InitError):
        deployment.apply(changes)
    pending = (["app"] if changes < 5 else []) + (["web"] if changes < 9 else [])
    assert deployment.apply() == [f"{user} now has access" for user in pending]
    assert deployment.users == {"app": {"app"}, "web": {"web"}}
    assert deployment.roles == {"app": {*PREFIXES}, "web": {"c/"}}
    assert not deployment.saved
