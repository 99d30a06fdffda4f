"""The Auth service, which manages users, roles and tokens.

Passwords leave this module only as hashes, and never appear in log lines or errors.
"""

import logging
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, Protocol

from pyetcd.base.passwords import VISIBLE_BYTES, Passwords, hash_and_requester
from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages import auth_service as api
from pyetcd.protocol.messages.auth import Permission, Type
from pyetcd.protocol.v3_errors import (
    AUTH_FAILED,
    AUTH_NOT_ENABLED,
    FAILED_PRECONDITION,
    PERMISSION_NOT_GIVEN,
    REQUEST_TOO_LARGE,
    ROLE_NOT_FOUND,
    UNKNOWN,
    USER_NOT_FOUND,
    V3Error,
)
from pyetcd.server.commands import Command
from pyetcd.server.permission_changes import PermissionChanges
from pyetcd.server.requests.waiters import Done, PermissionsChanged
from pyetcd.v3.machine.commands import (
    AddRole,
    AddUser,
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
from pyetcd.v3.machine.users import MAX_NAME_BYTES, ROOT
from pyetcd.v3.methods import BY_REQUEST
from pyetcd.v3.services.coroutines import until, until_or_cancel
from pyetcd.v3.services.service import Context
from pyetcd.v3.services.waiting import WaitingService
from pyetcd.v3.transport.call import Call

log = logging.getLogger(__name__)

_ALL_KEYS: Final = Permission(Type.READWRITE, b"", b"\0")


def _grant_permission(request: api.AuthRoleGrantPermissionRequest) -> GrantPermission:
    permission = request.perm
    if permission is None:
        raise V3Error(*PERMISSION_NOT_GIVEN)
    return GrantPermission(request.name, permission.key, permission.range_end, permission.permType)


# Builds the command for each request that does not involve a password
COMMANDS: Final[Mapping[type[Message], Callable[[Any], Command]]] = {
    api.AuthEnableRequest: lambda _: EnableAuth(),
    api.AuthDisableRequest: lambda _: DisableAuth(),
    api.AuthUserDeleteRequest: lambda request: DeleteUser(request.name),
    api.AuthUserGrantRoleRequest: lambda request: GrantRole(request.user, request.role),
    api.AuthUserRevokeRoleRequest: lambda request: RevokeRole(request.name, request.role),
    api.AuthRoleAddRequest: lambda request: AddRole(request.name),
    api.AuthRoleDeleteRequest: lambda request: DeleteRole(request.role),
    api.AuthRoleGrantPermissionRequest: _grant_permission,
    api.AuthRoleRevokePermissionRequest: lambda request: RevokePermission(
        request.role, request.key, request.range_end
    ),
}


class V2Root(Protocol):
    """The v2 API's root user, who may share the password of this API's root."""

    @property
    def password_hash(self) -> str | None: ...

    def follow(self, old_hash: str, new_hash: str) -> Command | None:
        """Return the command that repeats a change of root's password, if it is shared."""

    def next_step(self, v3_hash: str | None, *, closes: bool) -> Command | None:
        """Return the next command that closes a v2 API that nobody has used, or that undoes this.

        `v3_hash` is the password hash of this API's root.
        """


class AuthService(WaitingService):
    def __init__(
        self,
        context: Context,
        passwords: Passwords,
        v2_access: Callable[[], str],
        v2_root: V2Root | None,
    ) -> None:
        super().__init__(context)
        self._auth = self.state.auth
        self._tokens = context.tokens
        self._passwords = passwords
        self._v2_access = v2_access
        self._v2_root = v2_root
        # Passwords are optional if users can log in with certificates or externally issued JWTs.
        self._needs_passwords = not self.config.client_tls.names_users and self.config.jwt is None
        self._changes = PermissionChanges(self.server)

    # --------------------------------------------------------------------------------- tokens

    async def authenticate(self, request: api.AuthenticateRequest, call: Call) -> Message:
        # Catch up first, because the password may have just been changed through another member.
        await self.catch_up(request, call)
        while True:
            stored = await self._check_password(request, call)
            issue = partial(self._issue_token, request.name, stored)
            if token := await self.retrying(request, call, issue):
                return api.AuthenticateResponse(self.header(), token)

    async def _check_password(self, request: api.AuthenticateRequest, call: Call) -> str:
        """Verify the password and return its stored hash. Raises V3Error if the login fails."""
        name = request.name
        known = self._auth.password_hash(name)
        if not self._auth.enabled:
            raise V3Error(*AUTH_NOT_ENABLED)
        stored, requester = hash_and_requester(known, call.remote_address, name)
        check = partial(self._passwords.check, request.password.encode(), stored, requester)
        if await until_or_cancel(check):
            return stored
        raise V3Error(*AUTH_FAILED)

    def _issue_token(self, name: str, checked_hash: str, done: Done, _last_sweep: int) -> None:
        """Call `done` with a token, or with None if the password changed after it was verified."""
        if self._auth.password_hash(name) == checked_hash:
            self._tokens.issue(name, done)
        else:
            done(None)

    # -------------------------------------------------------------------------------- changes

    async def change(self, request: Message, call: Call) -> Message:
        """Change a user or a role, or enable or disable auth."""
        return await self._apply_change(request, call, COMMANDS[type(request)](request))

    async def role_grant_permission(
        self, request: api.AuthRoleGrantPermissionRequest, call: Call
    ) -> Message:
        """Set a role's permission for a range, replacing all that it had for the same range."""
        grant = _grant_permission(request)
        response = await self._apply_change(request, call, grant)
        # A role from etcd can list a range twice. A grant replaces only the first entry, and all
        # releases must apply it alike, but a revocation removes every entry.
        role, key, range_end, kind = grant
        if kind != Type.READWRITE and any(
            other != kind for other in self._auth.kinds_granted(role, key, range_end)[1:]
        ):
            for command in (RevokePermission(role, key, range_end), grant):
                self.guard.check(request, call)
                response = await self._apply_change(request, call, command)
        return response

    async def user_add(self, request: api.AuthUserAddRequest, call: Call) -> Message:
        if (size := len(request.name.encode())) > MAX_NAME_BYTES:
            text = "refused a user name of %d bytes from %s, because the limit is %d"
            self.server.budget.refusals.warning(text, size, call.remote_address, MAX_NAME_BYTES)
            raise V3Error(*REQUEST_TOO_LARGE)
        has_password = request.options is None or not request.options.no_password
        password_hash = await self._hash(request, call) if has_password else None
        return await self._apply_change(request, call, AddUser(request.name, password_hash))

    async def user_change_password(
        self, request: api.AuthUserChangePasswordRequest, call: Call
    ) -> Message:
        """Replace a password. As in etcd, setting an empty one disables password login."""
        # Without auth, the sender may be anyone, and must not gain access to the v2 API.
        v2_root = self._v2_root if request.name == ROOT and self._auth.enabled else None
        if v2_root is not None or self._has_no_password(request.name):
            await self.catch_up(request, call)
        if request.password and self._has_no_password(request.name):
            # etcd reports success, but ignores the password.
            raise V3Error(*_NO_PASSWORD)
        new_hash = await self._hash_again(request, call, v2_root) if request.password else ""
        old_hash = self._auth.password_hash(request.name)
        if v2_root is not None and old_hash is not None:
            # Change v2 first. If the call then fails, repeating it completes the change.
            if (command := v2_root.follow(old_hash, new_hash)) is not None:
                await self.retrying(request, call, partial(self.server.propose, command))
        return await self._apply_change(request, call, ChangePassword(request.name, new_hash))

    def _has_no_password(self, user: str) -> bool:
        return user in self._auth.users and self._auth.password_hash(user) is None

    async def _hash_again(
        self, request: api.AuthUserChangePasswordRequest, call: Call, v2_root: V2Root | None
    ) -> str:
        """Hash a new password, but reuse a stored hash of the same password and cost.

        With an unchanged hash, the user's streams stay open; see `Guard.check_login`. With the hash
        of the v2 API's root, the two users share their password from now on.
        """
        new_hash = await self._hash(request, call)
        v2_hash = None if v2_root is None else v2_root.password_hash
        for known in dict.fromkeys((v2_hash, self._auth.password_hash(request.name))):
            if known and known.rpartition("$")[0] == new_hash.rpartition("$")[0]:
                stored, requester = hash_and_requester(known, call.remote_address, request.name)
                check = partial(self._passwords.check, request.password.encode(), stored, requester)
                if await self.wait(request, call, until(check)):
                    return stored
        return new_hash

    async def _hash(
        self, request: api.AuthUserAddRequest | api.AuthUserChangePasswordRequest, call: Call
    ) -> str:
        password = request.password.encode()
        if len(password) > VISIBLE_BYTES:
            raise V3Error(UNKNOWN, f"bcrypt: password length exceeds {VISIBLE_BYTES} bytes")
        return str(await self.wait(request, call, until(partial(self._passwords.hash, password))))

    async def _apply_change(self, request: Message, call: Call, command: Any) -> Message:
        propose = partial(self._changes.propose, command, client=call)
        await self.retrying(request, call, propose, self._changes.retry)
        if isinstance(command, EnableAuth | DisableAuth) and self._v2_root is not None:
            await self._switch_v2(self._v2_root)
        if isinstance(command, EnableAuth):
            if open_access := self._v2_access():
                log.warning("auth: %s", open_access)
            administrators = [user for user in self._auth.users.values() if ROOT in user.roles]
            if self._needs_passwords and not any(user.password_hash for user in administrators):
                # Only warn, because some operators add users first and configure TLS afterwards.
                log.warning(
                    "auth: no administrator has a password, so nobody can change users or roles;"
                    " restart this member with https URLs, --client-cert-auth and"
                    " --trusted-ca-file, and use a certificate with the common name root"
                )
        response: Callable[..., Message] = BY_REQUEST[type(request)].method.response
        return response(self.header())

    async def _switch_v2(self, v2_root: V2Root) -> None:
        """Let an unused v2 API follow this one. If that fails, repeating the call completes it.

        The caller's permission is not checked again, because the change itself may have ended it.
        """
        previous = None
        while True:
            step = v2_root.next_step(self._auth.password_hash(ROOT), closes=self._auth.enabled)
            if step is None or (type(step), step) == previous:
                return
            result = await until(partial(self.server.propose, step))
            previous = None if isinstance(result, PermissionsChanged) else (type(step), step)

    # ---------------------------------------------------------------------------------- reads

    async def status(self, request: api.AuthStatusRequest, call: Call) -> Message:
        await self.catch_up(request, call)
        return api.AuthStatusResponse(self.header(), self._auth.enabled, self._auth.revision)

    async def user_get(self, request: api.AuthUserGetRequest, call: Call) -> Message:
        await self.catch_up(request, call)
        user = self._auth.users.get(request.name)
        if user is None:
            raise V3Error(*USER_NOT_FOUND)
        return api.AuthUserGetResponse(self.header(), [*user.roles])

    async def user_list(self, request: api.AuthUserListRequest, call: Call) -> Message:
        await self.catch_up(request, call)
        return api.AuthUserListResponse(self.header(), sorted(self._auth.users))

    async def role_get(self, request: api.AuthRoleGetRequest, call: Call) -> Message:
        await self.catch_up(request, call)
        permissions = self._auth.roles.get(request.role)
        if permissions is None:
            raise V3Error(*ROLE_NOT_FOUND)
        if request.role == ROOT:
            return api.AuthRoleGetResponse(self.header(), [_ALL_KEYS])
        return api.AuthRoleGetResponse(
            self.header(),
            [
                Permission(permission.kind, permission.key, permission.range_end)
                for permission in permissions
            ],
        )

    async def role_list(self, request: api.AuthRoleListRequest, call: Call) -> Message:
        await self.catch_up(request, call)
        return api.AuthRoleListResponse(self.header(), sorted(self._auth.roles))


_NO_PASSWORD: Final = (
    FAILED_PRECONDITION,
    "etcdserver: the user was added without a password; delete it, and add it again with one",
)
