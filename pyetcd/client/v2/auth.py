"""`Auth` manages users and roles, and enables or disables authentication."""

from collections.abc import Iterable
from typing import Any, Final

from pyetcd.client.endpoints import Endpoints
from pyetcd.client.errors import NotEtcd
from pyetcd.client.request import json_object, listed, text_of
from pyetcd.client.v2.wire import (
    Role,
    User,
    json_request,
    list_of,
    refusal,
    role_from,
    user_from,
)

PATH: Final = "/v2/auth"


class Auth:
    """Manages users, roles and authentication. Available as `Client.auth`."""

    def __init__(self, endpoints: Endpoints) -> None:
        self._endpoints = endpoints

    async def enable(self) -> None:
        """Enable authentication; the user `root` must exist."""
        await self._send("PUT", "enable")

    async def disable(self) -> None:
        """Disable authentication, which gives every client full access."""
        await self._send("DELETE", "enable")

    async def users(self) -> tuple[str, ...]:
        """Return the names of all users."""
        body = await self._send("GET", "users")
        return tuple(_name(user, "user") for user in list_of(json_object(body), "users"))

    async def user(self, name: str) -> User:
        """Return a user with its roles."""
        return user_from(json_object(await self._send("GET", f"users/{name}")))

    async def add_user(self, name: str, password: str) -> None:
        """Create a user without roles."""
        fields = {"user": name, "password": password, "roles": None}
        await self._send("PUT", f"users/{name}", fields, secret=True)

    async def remove_user(self, name: str) -> None:
        """Delete a user."""
        await self._send("DELETE", f"users/{name}")

    async def set_password(self, name: str, password: str) -> None:
        """Change a user's password."""
        await self.add_user(name, password)

    async def grant_user(self, name: str, roles: str | Iterable[str]) -> User:
        """Grant roles to a user and return the updated user."""
        fields = {"user": name, "roles": None, "grant": listed(roles)}
        return user_from(json_object(await self._send("PUT", f"users/{name}", fields)))

    async def revoke_user(self, name: str, roles: str | Iterable[str]) -> User:
        """Revoke roles from a user and return the updated user."""
        fields = {"user": name, "roles": None, "revoke": listed(roles)}
        return user_from(json_object(await self._send("PUT", f"users/{name}", fields)))

    async def roles(self) -> tuple[str, ...]:
        """Return the names of all roles."""
        body = await self._send("GET", "roles")
        return tuple(_name(role, "role") for role in list_of(json_object(body), "roles"))

    async def role(self, name: str) -> Role:
        """Return a role with its permissions."""
        return role_from(json_object(await self._send("GET", f"roles/{name}")))

    async def add_role(self, name: str) -> None:
        """Create a role without permissions."""
        fields = {"role": name, "permissions": _permissions((), ())}
        await self._send("PUT", f"roles/{name}", fields)

    async def remove_role(self, name: str) -> None:
        """Delete a role."""
        await self._send("DELETE", f"roles/{name}")

    async def grant_role(
        self, name: str, *, read: str | Iterable[str] = (), write: str | Iterable[str] = ()
    ) -> Role:
        """Grant a role access to key patterns such as "/app/*", and return the updated role."""
        return await self._change_role(name, "grant", _permissions(read, write))

    async def revoke_role(
        self, name: str, *, read: str | Iterable[str] = (), write: str | Iterable[str] = ()
    ) -> Role:
        """Remove key patterns from a role and return the updated role."""
        return await self._change_role(name, "revoke", _permissions(read, write))

    async def _change_role(self, name: str, change: str, permissions: object) -> Role:
        fields = {"role": name, "permissions": _permissions((), ()), change: permissions}
        return role_from(json_object(await self._send("PUT", f"roles/{name}", fields)))

    async def _send(
        self, method: str, path: str, value: object = None, *, secret: bool = False
    ) -> bytes:
        request = json_request(method, f"{PATH}/{path}", value, secret=secret)
        answer = await self._endpoints.send(request)
        if answer.status not in (200, 201):
            raise refusal(answer)
        return answer.body


def _permissions(read: str | Iterable[str], write: str | Iterable[str]) -> dict[str, Any]:
    """Return permissions as the server expects them, with null for an empty list."""
    return {"kv": {"read": listed(read or ()) or None, "write": listed(write or ()) or None}}


def _name(item: Any, field: str) -> str:
    if not isinstance(item, dict):
        raise NotEtcd
    return text_of(item, field)
