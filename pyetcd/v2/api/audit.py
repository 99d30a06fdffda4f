"""Describes the requests and commands of the v2 API for the audit log."""

from collections.abc import Callable
from typing import Any, Final

from pyetcd.audit.classes import Audit
from pyetcd.audit.log import Sender, Target
from pyetcd.base.parsers.urls import without_credentials
from pyetcd.http import Request
from pyetcd.http.json_body import BadBody, read_field, to_text, to_texts
from pyetcd.v2 import commands

APPLIED: Final = dict.fromkeys(commands.AUTH_CHANGES, Audit.ADMIN)

_KEYS: Final = b"/v2/keys"
# What the rest of a path names
_NAMED: Final = {
    _KEYS: "key",
    b"/v2/auth/users/": "user",
    b"/v2/auth/roles/": "role",
    b"/v2/members/": "member",
}


class V2Describer:
    """Implements `pyetcd.audit.http.Describer`."""

    def __init__(self, user_of: Callable[[Request], str]) -> None:
        self._user_of = user_of

    def sender_of(self, request: Request) -> Sender:
        return Sender(self._user_of(request), request.certificate_serial, request.remote_address)

    def targets_of(self, request: Request, change: object) -> list[Target]:
        if type(change) in APPLIED:
            return command_targets(change)
        path = request.path
        target: Target = {
            name: path.removeprefix(prefix)
            for prefix, name in _NAMED.items()
            if path.startswith(prefix)
        }
        # The body is parsed only for root, because that takes time.
        return [target | _settings_in(request) if change is request else target]

    def has_prefix(self, request: Request, prefixes: tuple[bytes, ...]) -> bool:
        key = request.path.removeprefix(_KEYS).rstrip(b"/")
        # The key may be a directory, whose listing or deletion reaches everything below it.
        below = key + b"/"
        return any(below.startswith(prefix) or prefix.startswith(below) for prefix in prefixes)


def command_targets(command: Any) -> list[Target]:
    """Return a target for each role or permission that a command grants or revokes."""
    target: Target
    lists: dict[str, commands.Names] = {}
    match command:
        case commands.CreateUser() | commands.UpdateUser():
            target = {"user": command.name, "sets_password": bool(command.password_hash)}
            if isinstance(command, commands.CreateUser):
                lists = {"grant": command.roles}
            else:
                lists = {"grant": command.grant, "revoke": command.revoke}
        case commands.DeleteUser():
            target = {"user": command.name}
        case commands.CreateRole():
            target = {"role": command.name}
            lists = dict(zip(("grant_read", "grant_write"), command.permissions, strict=True))
        case commands.UpdateRole() | commands.DeleteRole():
            target = {"role": command.name}
            lists = dict(zip(command._fields[1:], command[1:], strict=True))
        case _:
            target = {}
    items = [target | {name: item} for name, found in lists.items() for item in found or ()]
    return items or [target]


def _settings_in(request: Request) -> Target:
    try:
        urls = to_texts(read_field(request.body, "peerURLs", whole=False))
    except BadBody:
        urls = []
    try:
        level = to_text(read_field(request.body, "Level", whole=False))
    except BadBody:
        level = ""
    return {"peer_urls": without_credentials(",".join(urls)), "level": level}
