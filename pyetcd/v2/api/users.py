"""Serves `/v2/auth`, which manages users and roles, and enables or disables authentication.

Malformed requests are rejected here. All other errors arise when the command is applied, and are
therefore the same on every member. Passwords leave this module only as hashes, and never appear in
log lines or errors.
"""

import logging
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from pyetcd.base.passwords import hash_and_requester
from pyetcd.http import JSON_HEAD, FormError, Handler, Request, method_not_allowed, read_form
from pyetcd.http.json_body import BadBody, answer_message, fields_of, read_value, to_text, to_texts
from pyetcd.protocol.open_access import GUESTS_ARE_ADMITTED, V3_IS_OPEN
from pyetcd.protocol.v2_errors import go_json
from pyetcd.server.memory.budget import OverBudget
from pyetcd.server.permission_changes import PermissionChanges
from pyetcd.server.requests.waiters import PermissionsChanged, Result
from pyetcd.server.server import MemberServer
from pyetcd.v2.api.authentication import Guard
from pyetcd.v2.api.long_answer import answer_in_pieces
from pyetcd.v2.commands import (
    CreateRole,
    CreateUser,
    DeleteRole,
    DeleteUser,
    DisableAuth,
    EnableAuth,
    Names,
    Permissions,
    UpdateRole,
    UpdateUser,
)
from pyetcd.v2.store.listing import PIECE_BYTES
from pyetcd.v2.users import ROOT, AuthError, Role, User, UserUnchanged, Written

log = logging.getLogger(__name__)

USERS: Final = b"/v2/auth/users"
ROLES: Final = b"/v2/auth/roles"

_ALLOW: Final = (b"GET", b"PUT", b"DELETE")
_ALLOW_ON_LISTS: Final = (b"GET",)


class Accounts:
    """The handlers for `/v2/auth`. Each one serves one path, whatever the HTTP method."""

    def __init__(self, server: MemberServer, guard: Guard) -> None:
        self._changes = PermissionChanges(server)
        self._scheduler = server.scheduler
        self._guard = guard
        self._auth = guard.auth
        self._cluster_head = b"X-Etcd-Cluster-Id: %x\r\n" % server.cluster_id
        self._head = JSON_HEAD + self._cluster_head

    def enable(self, request: Request) -> None:
        """Handle `/v2/auth/enable`, which anyone may read but only root may change."""
        if not _is_allowed(request, _ALLOW):
            return
        if request.method == b"GET":
            self._answer(request, 200, {"enabled": self._auth.enabled})
        else:
            self._propose(request, EnableAuth() if request.method == b"PUT" else DisableAuth())

    def users(self, request: Request) -> None:
        name = _name_in(request, USERS)
        if name is None or not self._admits(request, name, self.users):
            return
        if not name:
            self._list(request, "users", map(self._user_document, self._auth.listed_users()))
        elif request.method == b"GET":
            self._show_user(request, name)
        elif request.method == b"PUT":
            self._put_user(request, name)
        else:
            self._propose(request, DeleteUser(name))

    def roles(self, request: Request) -> None:
        name = _name_in(request, ROLES)
        if name is None or not self._admits(request, name, self.roles):
            return
        if not name:
            self._list(request, "roles", map(Role.document, self._auth.listed_roles()))
        elif request.method == b"GET":
            self._show_role(request, name)
        elif request.method == b"PUT":
            self._put_role(request, name)
        else:
            self._propose(request, DeleteRole(name))

    def _admits(self, request: Request, name: str, again: Handler) -> bool:
        allowed = _ALLOW if name else _ALLOW_ON_LISTS
        return _is_allowed(request, allowed) and self._guard.admits_root(request, again)

    # ----------------------------------------------------------------------------------- users

    def _show_user(self, request: Request, name: str) -> None:
        try:
            user = self._auth.user(name)
            if not self._has_form(request):
                return
            for role in user.roles or ():
                self._auth.role(role)
        except AuthError as error:
            self._refuse(request, error)
            return
        self._answer(request, 200, self._user_document(user))

    def _user_document(self, user: User) -> dict[str, object]:
        """Return a user and its roles as a JSON object, omitting any roles that do not exist."""
        roles = [role.document() for role in self._auth.roles_of(user)]
        return {"user": user.name, "roles": roles} if roles else {"user": user.name}

    def _put_user(self, request: Request, name: str) -> None:
        try:
            wanted = _read_user(request.body)
        except BadBody:
            self._answer_message(request, 400, "Invalid JSON in request body.")
            return
        if wanted.name != name:
            message = "User JSON name does not match the name in the URL"
            self._answer_message(request, 400, message)
        elif wanted.roles and (wanted.grant or wanted.revoke):
            message = "User JSON contains both roles and grant/revoke"
            self._answer_message(request, 400, message)
        elif wanted.password:
            self._hash(request, wanted, partial(self._propose_user, request, wanted))
        else:
            self._propose_user(request, wanted, "")

    def _hash(self, request: Request, wanted: _UserBody, done: Callable[[str], None]) -> None:
        """Hash a new password. Setting root's shared password again keeps it shared."""
        passwords, password = self._guard.passwords, wanted.password.encode()
        shared = self._guard.shared_root_hash if wanted.name == ROOT else None
        if shared is None:
            passwords.hash(password, done)
            return
        stored, requester = hash_and_requester(shared, request.remote_address, ROOT)

        def on_checked(is_unchanged: bool) -> None:
            if is_unchanged:
                done(stored)
            else:
                passwords.hash(password, done)

        passwords.check(password, stored, requester, on_checked)

    def _propose_user(self, request: Request, wanted: _UserBody, password_hash: str) -> None:
        command: tuple[Any, ...]
        if wanted.grant or wanted.revoke:
            command = UpdateUser(wanted.name, password_hash, wanted.grant, wanted.revoke)
        else:
            command = CreateUser(
                wanted.name, password_hash, wanted.roles, may_exist=not wanted.roles
            )
        # etcd responds with 200 instead of 201 when a user is created with roles.
        created_status = 200 if wanted.roles else 201
        self._propose(request, command, created_status)

    # ----------------------------------------------------------------------------------- roles

    def _show_role(self, request: Request, name: str) -> None:
        try:
            self._answer(request, 200, self._auth.role(name).document())
        except AuthError as error:
            self._refuse(request, error)

    def _put_role(self, request: Request, name: str) -> None:
        try:
            wanted = _read_role(request.body)
        except BadBody:
            self._answer_message(request, 400, "Invalid JSON in request body.")
            return
        grants = any(wanted.grant or ()) or any(wanted.revoke or ())
        if wanted.name != name:
            message = "Role JSON name does not match the name in the URL"
            self._answer_message(request, 400, message)
        elif not grants:
            self._propose(request, wanted)
        elif any(wanted.permissions):
            message = "Role JSON contains both permissions and grant/revoke"
            self._answer_message(request, 400, message)
        else:
            grant, revoke = wanted.grant or (None, None), wanted.revoke or (None, None)
            command = UpdateRole(
                name, grant[0] or (), grant[1] or (), revoke[0] or (), revoke[1] or ()
            )
            self._propose(request, command)

    # ------------------------------------------------------------------------------- responses

    def _propose(
        self,
        request: Request,
        command: tuple[Any, ...],
        created_status: int = 201,
        last_sweep: int = 0,
    ) -> None:
        """Propose a command if the sender is root. On a retry, `last_sweep` is the deadline."""
        again = partial(
            self._propose, command=command, created_status=created_status, last_sweep=last_sweep
        )
        if self._guard.admits_root(request, again) and request.record_change(command, again):
            done = partial(self._answer_change, request, command, created_status)
            self._changes.propose(command, done, last_sweep, request)

    def _answer_change(
        self, request: Request, command: tuple[Any, ...], created_status: int, result: Result
    ) -> None:
        if isinstance(result, PermissionsChanged):
            # The command was not applied, so it is safe to propose it again.
            again = partial(self._propose, request, command, created_status, result.last_sweep)
            self._changes.retry(again)
        elif (
            isinstance(result, UserUnchanged)
            and isinstance(command, CreateUser)
            and command.password_hash
        ):
            # `_hash` has reused the stored hash. With a fresh one, this would have succeeded.
            self._answer(request, 200, self._auth.user(command.name).document())
        elif isinstance(result, AuthError):
            self._refuse(request, result)
        elif isinstance(result, Written):
            status = created_status if result.created else 200
            self._answer(request, status, result.subject.document())
        elif result is None:
            if isinstance(command, EnableAuth):
                self._warn_of_open_access()
            request.respond(200, self._head)
        elif isinstance(result, OverBudget):
            self._answer_message(request, 500, result.cause)
        else:
            log.error("got unexpected response error (%s)", result)
            self._answer_message(request, 500, "Internal Server Error")

    def _warn_of_open_access(self) -> None:
        if self._auth.admits_guests:
            log.warning("auth: %s", GUESTS_ARE_ADMITTED)
        if not self._guard.checks_v3:
            log.warning("auth: %s", V3_IS_OPEN)

    def _has_form(self, request: Request) -> bool:
        """Return whether the request's form is valid. If not, respond with 500, as etcd does."""
        try:
            read_form(request)
        except FormError:
            self._answer_message(request, 500, "Internal Server Error")
            return False
        return True

    def _answer(self, request: Request, status: int, document: dict[str, object]) -> None:
        request.respond(status, self._head, go_json(document).encode() + b"\n")

    def _list(self, request: Request, name: str, documents: Iterator[dict[str, object]]) -> None:
        if self._has_form(request):
            pieces = _list_in_pieces(name, documents)
            answer_in_pieces(self._scheduler, request, 200, self._head, pieces)

    def _answer_message(self, request: Request, status: int, message: str) -> None:
        answer_message(request, status, message, self._cluster_head)

    def _refuse(self, request: Request, error: AuthError) -> None:
        self._answer_message(request, error.status, str(error))


def _list_in_pieces(name: str, documents: Iterator[dict[str, object]]) -> Iterator[bytes]:
    """Yield `{name: [documents]}` in pieces of about PIECE_BYTES. An empty list becomes null."""
    text = f'{{"{name}":['
    separator = ""
    for document in documents:
        text += separator + go_json(document)
        separator = ","
        if len(text) >= PIECE_BYTES:
            yield text.encode()
            text = ""
    yield (text + "]}\n" if separator else f'{{"{name}":null}}\n').encode()


@dataclass(slots=True)
class _UserBody:
    name: str
    password: str = field(repr=False)
    roles: Names
    grant: tuple[str, ...]
    revoke: tuple[str, ...]


def _read_user(body: bytes) -> _UserBody:
    value = read_value(body, whole=False)
    fields = fields_of(value, "user", "password", "roles", "grant", "revoke")
    name, password, roles, grant, revoke = fields
    return _UserBody(
        to_text(name),
        to_text(password),
        _to_names(roles),
        tuple(to_texts(grant)),
        tuple(to_texts(revoke)),
    )


def _read_role(body: bytes) -> CreateRole:
    fields = fields_of(read_value(body, whole=False), "role", "permissions", "grant", "revoke")
    name, permissions, grant, revoke = fields
    return CreateRole(
        to_text(name),
        _to_permissions(permissions),
        None if grant is None else _to_permissions(grant),
        None if revoke is None else _to_permissions(revoke),
    )


def _to_permissions(value: object) -> Permissions:
    (keys,) = fields_of(value, "kv")
    read, write = fields_of(keys, "read", "write")
    return _to_names(read), _to_names(write)


def _to_names(value: object) -> Names:
    return None if value is None else tuple(to_texts(value))


def _name_in(request: Request, prefix: bytes) -> str | None:
    """Return the name after `prefix`, or "" if there is none.

    Rejects the request and returns None if the path has further components.
    """
    name = request.path[len(prefix) :].strip(b"/")
    if b"/" in name:
        answer_message(request, 400, "Invalid path")
        return None
    return name.decode("utf-8", "surrogateescape")


def _is_allowed(request: Request, methods: tuple[bytes, ...]) -> bool:
    """Return whether the request uses one of `methods`. If not, respond with status 405."""
    if request.method in methods:
        return True
    method_not_allowed(request, b",".join(methods))
    return False
