"""The `auth`, `user` and `role` commands."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

import click

from pyetcd.client.endpoints import Credentials
from pyetcd.client.errors import ClientError, PermissionDenied, Refused
from pyetcd.client.request import EndpointRequest, json_object
from pyetcd.client.v3.wire import prefix_end
from pyetcd.ctl.grammar import GoGroup, arguments, string, switch
from pyetcd.ctl.settings import Settings, ask_password, pass_settings, read_line
from pyetcd.ctl.v3.arguments import encoded, selected
from pyetcd.ctl.v3.command import cluster_command
from pyetcd.ctl.v3.connection import ClusterClient, bad_arguments, failure, with_cluster
from pyetcd.ctl.v3.keys import FROM_KEY, PREFIX
from pyetcd.ctl.v3.neighbors import warn_about_neighbors
from pyetcd.ctl.v3.output import Plain, field_text, header_fields, quoted, range_text, show, text
from pyetcd.protocol.messages import Message, auth_service
from pyetcd.protocol.messages.auth import Permission, Type, UserAddOptions
from pyetcd.protocol.messages.browse import CallerRequest, CallerResponse
from pyetcd.protocol.open_access import V2_IS_OPEN, V2_ROOT_IS_SEPARATE
from pyetcd.protocol.v3_errors import NO_ROOT_ROLE, ROLE_EXISTS

_INTERACTIVE: Final = click.option(
    "--interactive/--no-interactive",
    default=True,
    help="prompt for the password, or read it from the first line of stdin",
)


async def _change(cluster: ClusterClient, request: Message, line: str) -> None:
    """Send a request whose response has only a header, and print the result."""
    answer = await cluster.execute(request)
    show(cluster.settings, answer, [line], fields=header_fields(answer))


# -------------------------------------------------------------------------------------------- auth


@click.group("auth", cls=GoGroup)
def auth() -> None:
    """Enable or disable authentication."""


@auth.command("enable")
@cluster_command("", "auth enable command does not accept any arguments")
async def enable(cluster: ClusterClient) -> None:
    """Enable authentication; the user root must exist."""
    enabling = auth_service.AuthEnableRequest()
    try:
        await cluster.execute(enabling)
    except Refused as error:
        if error.message != NO_ROOT_ROLE[1]:
            raise
        try:
            await cluster.execute(auth_service.AuthRoleAddRequest("root"))
        except Refused as refusal:
            if refusal.message != ROLE_EXISTS[1]:
                raise
        await cluster.execute(auth_service.AuthUserGrantRoleRequest("root", "root"))
        await cluster.execute(enabling)
    click.echo("Authentication Enabled")
    if await _is_v2_open(cluster):
        click.echo(f"Warning: {V2_IS_OPEN}", err=True)


async def _is_v2_open(cluster: ClusterClient) -> bool:
    """Return whether the cluster serves the v2 API without authentication."""
    try:
        answer = await cluster.endpoints.send(EndpointRequest("GET", "/v2/auth/enable"))
        return answer.status == 200 and json_object(answer.body).get("enabled") is False
    except ClientError, TimeoutError:
        return False


@auth.command("disable")
@cluster_command("", "auth disable command does not accept any arguments")
async def disable(cluster: ClusterClient) -> None:
    """Disable authentication, so that everyone may read and write everything."""
    await cluster.execute(auth_service.AuthDisableRequest())
    click.echo("Authentication Disabled")


@auth.command("status")
@cluster_command("", "auth status command does not accept any arguments")
async def status(cluster: ClusterClient) -> None:
    """Print whether authentication is enabled."""
    answer = await cluster.execute(auth_service.AuthStatusRequest())
    lines = [
        f"Authentication Status: {field_text(answer.enabled)}",
        f"AuthRevision: {answer.authRevision}",
    ]
    show(cluster.settings, answer, lines)


# -------------------------------------------------------------------------------------------- user


@click.group("user", cls=GoGroup)
def user() -> None:
    """Manage users."""


@user.command("add")
@string("--new-user-password", text="password of the user")
@switch("--no-password", text="let the user log in with a certificate only")
@_INTERACTIVE
@arguments(
    "<user>[:<password>]", bad_arguments("user add command requires user name as its argument")
)
@pass_settings
def add_user(
    settings: Settings, name: str, new_user_password: str, no_password: bool, interactive: bool
) -> None:
    """Create a user, prompting for the password if it is not given."""
    password = new_user_password
    if not password and not no_password:
        name, colon, password = name.partition(":")
        if colon and not name:
            raise bad_arguments("empty user name is not allowed")
        if not colon:
            password = _new_password(name, interactive)
    request = auth_service.AuthUserAddRequest(name, password, UserAddOptions(no_password))
    with_cluster(settings, lambda cluster: _change(cluster, request, f"User {name} created"))


@user.command("passwd")
@_INTERACTIVE
@arguments("<user>", bad_arguments("user passwd command requires user name as its argument"))
@pass_settings
def passwd(settings: Settings, name: str, interactive: bool) -> None:
    """Change a user's password."""
    # What follows a colon may be a password, so the prompt does not show it.
    shown, colon, _ = name.partition(":")
    password = _new_password(f"{shown}:..." if colon else name, interactive)
    request = auth_service.AuthUserChangePasswordRequest(name, password)

    async def change(cluster: ClusterClient) -> None:
        await _check_name(cluster, name)
        await _change(cluster, request, "Password updated")
        if name == "root" and password and await _v2_rejects(cluster, Credentials(name, password)):
            click.echo(f"Warning: {V2_ROOT_IS_SEPARATE}", err=True)

    with_cluster(settings, change)


async def _check_name(cluster: ClusterClient, name: str) -> None:
    """Raise an error if a name may be NAME:PASSWORD, which a request would put in the audit log."""
    if ":" not in name:
        return
    try:
        users = (await cluster.execute(auth_service.AuthUserListRequest())).users
    except PermissionDenied:
        # Users other than root may name only themselves.
        if cluster.settings.password and name == cluster.settings.user:
            return
        with suppress(ClientError):
            if name == (await cluster.call(CallerRequest(), CallerResponse)).user:
                return
        raise
    if name not in users:
        hint = "pass only the user's name, without a colon and a password"
        raise failure("etcdserver: user name not found", hint=hint)


async def _v2_rejects(cluster: ClusterClient, user: Credentials) -> bool:
    """Return whether the v2 API rejects a password. This replaces the client's v3 token."""
    cluster.endpoints.authorization = user.header()
    try:
        return (await cluster.endpoints.send(EndpointRequest("GET", "/v2/keys/_"))).status == 401
    except ClientError, TimeoutError:
        return False


def _new_password(name: str, interactive: bool) -> str:
    """Read a new password, twice if `interactive` is true. Raises Failed on invalid input."""
    if not interactive:
        line = read_line()
        if not line:
            raise bad_arguments(
                "standard input has no password; an empty line is an empty password"
            )
        return line.rstrip("\r\n")
    password = ask_password(f"Password of {name}: ")
    if not password:
        raise bad_arguments("empty password")
    if ask_password(f"Type password of {name} again for confirmation: ") != password:
        raise bad_arguments("given passwords are different")
    return password


@user.command("get")
@switch("--detail", text="also print the permissions of the roles")
@cluster_command("<user>", "user get command requires user name as its argument")
async def get_user(cluster: ClusterClient, user_name: str, detail: bool) -> None:
    """Print the roles of a user."""
    await _check_name(cluster, user_name)
    answer = await cluster.execute(auth_service.AuthUserGetRequest(user_name))
    lines = [f"User: {user_name}"]
    if not detail:
        lines.append("".join(["Roles:", *(f" {name}" for name in answer.roles)]))
    for name in answer.roles if detail else ():
        role = await cluster.execute(auth_service.AuthRoleGetRequest(name))
        lines += ["", *_role_lines(name, role.perm)]
    show(cluster.settings, answer, lines)


@user.command("list")
@cluster_command("", "user list command requires no arguments")
async def list_users(cluster: ClusterClient) -> None:
    """Print all users."""
    answer = await cluster.execute(auth_service.AuthUserListRequest())
    show(cluster.settings, answer, answer.users)


@user.command("delete")
@cluster_command("<user>", "user delete command requires user name as its argument")
async def delete_user(cluster: ClusterClient, user_name: str) -> None:
    """Delete a user."""
    await _check_name(cluster, user_name)
    request = auth_service.AuthUserDeleteRequest(user_name)
    await _change(cluster, request, f"User {user_name} deleted")


@user.command("grant-role")
@cluster_command(
    "<user> <role>", "user grant command requires user name and role name as its argument"
)
async def grant_role(cluster: ClusterClient, user_name: str, role_name: str) -> None:
    """Grant a role to a user."""
    await _check_name(cluster, user_name)
    request = auth_service.AuthUserGrantRoleRequest(user_name, role_name)
    await _change(cluster, request, f"Role {role_name} is granted to user {user_name}")


@user.command("revoke-role")
@cluster_command(
    "<user> <role>", "user revoke-role requires user name and role name as its argument"
)
async def revoke_role(cluster: ClusterClient, user_name: str, role_name: str) -> None:
    """Revoke a role from a user."""
    await _check_name(cluster, user_name)
    request = auth_service.AuthUserRevokeRoleRequest(user_name, role_name)
    await _change(cluster, request, f"Role {role_name} is revoked from user {user_name}")


# -------------------------------------------------------------------------------------------- role


@click.group("role", cls=GoGroup)
def role() -> None:
    """Manage roles and their permissions."""


@role.command("add")
@cluster_command("<role>", "role add command requires role name as its argument")
async def add_role(cluster: ClusterClient, role_name: str) -> None:
    """Create a role."""
    request = auth_service.AuthRoleAddRequest(role_name)
    await _change(cluster, request, f"Role {role_name} created")


@role.command("get")
@cluster_command("<role>", "role get command requires role name as its argument")
async def get_role(cluster: ClusterClient, role_name: str) -> None:
    """Print the permissions of a role."""
    answer = await cluster.execute(auth_service.AuthRoleGetRequest(role_name))
    fields = header_fields(answer)
    for each in answer.perm:
        fields.append(("PermType", Plain(f" {Type(each.permType).name}")))
        fields += [("Key", each.key), ("RangeEnd", each.range_end)]
    show(cluster.settings, answer, _role_lines(role_name, answer.perm), fields=fields)


@role.command("list")
@cluster_command("", "role list command requires no arguments")
async def list_roles(cluster: ClusterClient) -> None:
    """Print all roles."""
    answer = await cluster.execute(auth_service.AuthRoleListRequest())
    names = Plain(" ".join(quoted(name) for name in answer.roles))
    fields = [*header_fields(answer), ("Roles", names)]
    show(cluster.settings, answer, answer.roles, fields=fields)


@role.command("delete")
@cluster_command("<role>", "role delete command requires role name as its argument")
async def delete_role(cluster: ClusterClient, role_name: str) -> None:
    """Delete a role."""
    request = auth_service.AuthRoleDeleteRequest(role_name)
    await _change(cluster, request, f"Role {role_name} deleted")


@role.command("grant-permission")
@PREFIX
@FROM_KEY
@arguments(
    "<role> <read|write|readwrite> <key> [range_end]",
    bad_arguments(
        "role grant command requires role name, permission type, and key [endkey] as its argument"
    ),
)
@pass_settings
def grant_permission(
    settings: Settings, name: str, kind: str, *keys: str, prefix: bool, from_key: bool
) -> None:
    """Grant a role permission to read or write keys."""
    if kind.upper() not in Type.__members__:
        raise bad_arguments(f"invalid permission type: {kind}", "expected read, write or readwrite")
    if prefix and from_key:
        raise bad_arguments("--from-key and --prefix flags are mutually exclusive")
    permission = Permission(Type[kind.upper()], *_permitted(keys, prefix, from_key))
    request = auth_service.AuthRoleGrantPermissionRequest(name, permission)

    async def action(cluster: ClusterClient) -> None:
        await _change(cluster, request, f"Role {name} updated")
        if prefix:
            await warn_about_neighbors(cluster, encoded(keys[0]), "also grants access to")

    with_cluster(settings, action)


@role.command("revoke-permission")
@PREFIX
@FROM_KEY
@arguments(
    "<role> <key> [range_end]",
    bad_arguments(
        "role revoke-permission command requires role name and key [endkey] as its argument"
    ),
)
@pass_settings
def revoke_permission(
    settings: Settings, name: str, *keys: str, prefix: bool, from_key: bool
) -> None:
    """Revoke a role's permission. Specify the same keys as in `role grant-permission`."""
    key, end = _permitted(keys, prefix, from_key)
    what = f"range {range_text(encoded(keys[0]), end)}" if end else f"key {keys[0]}"
    line = f"Permission of {what} is revoked from role {name}"
    request = auth_service.AuthRoleRevokePermissionRequest(name, key, end)
    with_cluster(settings, lambda cluster: _change(cluster, request, line))


def _permitted(keys: tuple[str, ...], prefix: bool, from_key: bool) -> tuple[bytes, bytes]:
    """Return the key range that a permission covers. Raises Failed if the arguments conflict."""
    if len(keys) == 2 and (prefix or from_key):
        flag = "--prefix" if prefix else "--from-key"
        raise bad_arguments(f"unexpected endkey argument with {flag} flag")
    return selected(*map(encoded, keys), prefix=prefix, from_key=from_key)


def _role_lines(name: str, permissions: list[Permission]) -> Iterator[str]:
    yield f"Role {name}"
    for title, kind in (("KV Read:", Type.READ), ("KV Write:", Type.WRITE)):
        yield title
        for each in permissions:
            if each.permType in (kind, Type.READWRITE):
                yield f"\t{_permission_text(each)}"


def _permission_text(permission: Permission) -> str:
    key, end = permission.key, permission.range_end
    if not end:
        return text(key)
    hint = f" (prefix {text(key)})" if key and end == prefix_end(key) else ""
    return range_text(key, end) + hint
