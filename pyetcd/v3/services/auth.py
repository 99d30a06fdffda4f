"""The service Auth: users, roles and tokens.

Passwords leave this module as hashes only, and appear in no log line or error.
"""

import logging
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from pyetcd.authentication.passwords import VISIBLE_BYTES, Passwords, hash_and_turn
from pyetcd.config import Config
from pyetcd.errors import EtcdError
from pyetcd.server.permission_changes import PermissionChanges
from pyetcd.server.server import MemberServer
from pyetcd.server.waiting import PermissionsChanged, Result
from pyetcd.system.logs import NOTICE
from pyetcd.v3.errors import (
    AUTH_FAILED,
    AUTH_NOT_ENABLED,
    PERMISSION_NOT_GIVEN,
    ROLE_NOT_FOUND,
    UNKNOWN,
    USER_NOT_FOUND,
    USER_WITHOUT_PASSWORD,
    V3Error,
    unavailable,
)
from pyetcd.v3.machine.commands import (
    AddRole,
    AddUser,
    AuthCommand,
    ChangePassword,
    DeleteRole,
    DeleteUser,
    DisableAuth,
    EnableAuth,
    GrantPermission,
    GrantRole,
    RevokePermission,
    RevokeRole,
)
from pyetcd.v3.machine.users import ROOT
from pyetcd.v3.messages import SERVICES, Message
from pyetcd.v3.messages import auth_service as api
from pyetcd.v3.messages.auth import Permission, Type
from pyetcd.v3.services.guard import Guard
from pyetcd.v3.services.service import Service
from pyetcd.v3.services.tokens import Tokens
from pyetcd.v3.store import Store
from pyetcd.v3.transport.call import Call

log = logging.getLogger(__name__)

_ALL_KEYS: Final = Permission(Type.READWRITE, b"", b"\0")


def _grant_permission(request: api.AuthRoleGrantPermissionRequest) -> GrantPermission:
    permission = request.perm
    if permission is None:
        raise V3Error(*PERMISSION_NOT_GIVEN)
    return GrantPermission(request.name, permission.key, permission.range_end, permission.permType)


# Of all changes except passwords
COMMANDS: Final[Mapping[type[Message], Callable[[Any], AuthCommand]]] = {
    api.AuthEnableRequest: lambda _: EnableAuth(),
    api.AuthDisableRequest: lambda _: DisableAuth(),
    api.AuthUserDeleteRequest: lambda it: DeleteUser(it.name),
    api.AuthUserGrantRoleRequest: lambda it: GrantRole(it.user, it.role),
    api.AuthUserRevokeRoleRequest: lambda it: RevokeRole(it.name, it.role),
    api.AuthRoleAddRequest: lambda it: AddRole(it.name),
    api.AuthRoleDeleteRequest: lambda it: DeleteRole(it.role),
    api.AuthRoleGrantPermissionRequest: _grant_permission,
    api.AuthRoleRevokePermissionRequest: lambda it: RevokePermission(it.role, it.key, it.range_end),
}
_RESPONSES: Final = {method.request: method.response for method in SERVICES.values()}
# Log lines about the first fields of commands; without keys, which can be secret
_NOTICES: Final[Mapping[type[AuthCommand], str]] = {
    EnableAuth: "auth: enabled auth",
    DisableAuth: "auth: disabled auth",
    AddUser: "auth: added user %r",
    DeleteUser: "auth: deleted user %r",
    ChangePassword: "auth: changed the password of user %r",
    GrantRole: "auth: granted to user %r the role %r",
    RevokeRole: "auth: revoked from user %r the role %r",
    AddRole: "auth: added role %r",
    DeleteRole: "auth: deleted role %r",
    GrantPermission: "auth: granted a permission to role %r",
    RevokePermission: "auth: revoked a permission from role %r",
}


class AuthService(Service):
    """The methods of the service."""

    def __init__(
        self,
        server: MemberServer,
        store: Store,
        config: Config,
        guard: Guard,
        tokens: Tokens,
        passwords: Passwords,
        v2_access: Callable[[], str],
    ) -> None:
        super().__init__(server, store, config, guard)
        self._auth = guard.auth
        self._tokens = tokens
        self._passwords = passwords
        self._v2_access = v2_access
        # Otherwise, users can have certificates, or tokens of another issuer.
        self._needs_passwords = not config.client_tls.names_users and config.jwt is None
        self._changes = PermissionChanges(server)

    # --------------------------------------------------------------------------------- tokens

    def authenticate(self, request: api.AuthenticateRequest, call: Call) -> None:
        """Return a token for a user with the right password."""
        # Another member may have changed the password.
        self.server.read_index(partial(self._check_password, request, call))

    def _check_password(
        self, request: api.AuthenticateRequest, call: Call, refused: EtcdError | None = None
    ) -> None:
        name = request.name
        known = self._auth.password_hash(name)
        if refused is not None:
            call.fail(unavailable(refused))
        elif not self._auth.enabled:
            call.fail(V3Error(*AUTH_NOT_ENABLED))
        elif known is None and name in self._auth.users:
            call.fail(V3Error(*USER_WITHOUT_PASSWORD))
        else:
            stored, turn = hash_and_turn(known, call.remote_address, name)
            done = partial(self._on_checked, request, call, stored)
            call.on_cancel(self._passwords.check(request.password.encode(), stored, turn, done))

    def _on_checked(
        self, request: api.AuthenticateRequest, call: Call, stored: str, is_right: bool
    ) -> None:
        name = request.name
        if not is_right:
            if name in self._auth.users:
                log.warning(
                    "auth: incorrect password for user %r from %s", name, call.remote_address
                )
            call.fail(V3Error(*AUTH_FAILED))
        elif self._auth.password_hash(name) == stored:
            self._tokens.issue(name, partial(self._on_issued, request, call, stored))
        else:
            self._check_password(request, call)

    def _on_issued(
        self, request: api.AuthenticateRequest, call: Call, stored: str, result: Result
    ) -> None:
        error = self.refusal(result)
        if error is None:
            call.answer(api.AuthenticateResponse(self.header(), result))
        elif isinstance(result, PermissionsChanged):
            self._on_checked(request, call, stored, is_right=True)
        else:
            call.fail(error)

    # -------------------------------------------------------------------------------- changes

    def change(self, request: Message, call: Call) -> None:
        """Change a user or a role, or enable or disable auth."""
        self._propose(COMMANDS[type(request)](request), request, call)

    def user_add(self, request: api.AuthUserAddRequest, call: Call) -> None:
        """Create a user."""
        if request.options is not None and request.options.no_password:
            self._propose(AddUser(request.name, None), request, call)
        else:
            self._hash(request, call, AddUser)

    def user_change_password(self, request: api.AuthUserChangePasswordRequest, call: Call) -> None:
        """Replace a password. As in etcd, nobody can authenticate with an empty one after that."""
        if request.password:
            self._hash(request, call, ChangePassword)
        else:
            self._propose(ChangePassword(request.name, ""), request, call)

    def _hash(
        self,
        request: api.AuthUserAddRequest | api.AuthUserChangePasswordRequest,
        call: Call,
        command: type[AddUser | ChangePassword],
    ) -> None:
        password = request.password.encode()
        if len(password) > VISIBLE_BYTES:
            raise V3Error(UNKNOWN, f"bcrypt: password length exceeds {VISIBLE_BYTES} bytes")

        def done(password_hash: str) -> None:
            propose = partial(self._propose, command(request.name, password_hash))
            # The permission may have been revoked meanwhile.
            self.guard.admit_now(request, call, propose, call.fail)

        self._passwords.hash(password, done)

    def _propose(
        self, command: AuthCommand, request: Message, call: Call, last_sweep: int = 0
    ) -> None:
        """Propose a change that the sender may make. `last_sweep` is the deadline of a retry."""
        done = partial(self._answer, command, request, call)
        self._changes.propose(command, done, last_sweep, call)

    def _answer(self, command: AuthCommand, request: Message, call: Call, result: Result) -> None:
        error = self.refusal(result)
        if error is None:
            call.answer(self._changed(command, request))
        elif isinstance(result, PermissionsChanged):
            # The command was not applied.
            again = partial(self._propose, command, last_sweep=result.last_sweep)
            self._changes.retry(partial(self.guard.admit_now, request, call, again, call.fail))
        else:
            call.fail(error)

    def _changed(self, command: AuthCommand, request: Message) -> Message:
        notice = _NOTICES[type(command)]
        log.log(NOTICE, notice, *command[: notice.count("%r")])
        if isinstance(command, EnableAuth):
            if open_access := self._v2_access():
                log.warning("auth: %s", open_access)
            administrators = [it for it in self._auth.users.values() if ROOT in it.roles]
            if self._needs_passwords and not any(it.password_hash for it in administrators):
                # Some add the users first, and restart the members with certificates after that.
                log.warning(
                    "auth: no administrator has a password, so nobody can change users or roles;"
                    " restart this member with https URLs, -client-cert-auth and -trusted-ca-file,"
                    " and use a certificate with the common name root"
                )
        response: Callable[..., Message] = _RESPONSES[type(request)]
        return response(self.header())

    # ---------------------------------------------------------------------------------- reads

    def status(self, request: api.AuthStatusRequest, call: Call) -> None:
        """Tell whether auth is enabled, and the revision of users and roles."""
        auth = self._auth
        self.read(
            request,
            call,
            lambda _: api.AuthStatusResponse(self.header(), auth.enabled, auth.revision),
        )

    def user_get(self, request: api.AuthUserGetRequest, call: Call) -> None:
        """Return the roles of a user."""
        self.read(request, call, self._user_get)

    def _user_get(self, request: api.AuthUserGetRequest) -> api.AuthUserGetResponse:
        user = self._auth.users.get(request.name)
        if user is None:
            raise V3Error(*USER_NOT_FOUND)
        return api.AuthUserGetResponse(self.header(), [*user.roles])

    def user_list(self, request: api.AuthUserListRequest, call: Call) -> None:
        """List the users by name."""
        self.read(
            request,
            call,
            lambda _: api.AuthUserListResponse(self.header(), sorted(self._auth.users)),
        )

    def role_get(self, request: api.AuthRoleGetRequest, call: Call) -> None:
        """Return the permissions of a role."""
        self.read(request, call, self._role_get)

    def _role_get(self, request: api.AuthRoleGetRequest) -> api.AuthRoleGetResponse:
        permissions = self._auth.roles.get(request.role)
        if permissions is None:
            raise V3Error(*ROLE_NOT_FOUND)
        if request.role == ROOT:
            return api.AuthRoleGetResponse(self.header(), [_ALL_KEYS])
        return api.AuthRoleGetResponse(
            self.header(), [Permission(it.kind, it.key, it.range_end) for it in permissions]
        )

    def role_list(self, request: api.AuthRoleListRequest, call: Call) -> None:
        """List the roles by name."""
        self.read(
            request,
            call,
            lambda _: api.AuthRoleListResponse(self.header(), sorted(self._auth.roles)),
        )
