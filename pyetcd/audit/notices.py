"""The lines that some events also leave in the ordinary log, with or without `--audit-log`."""

import logging
from collections.abc import Mapping
from typing import Final

from pyetcd.base.system.logs import NOTICE

# The error of a login to an existing user. Other failures are not logged, because they have no
# user name: an unknown one may be a password that was typed in the wrong field.
INCORRECT_PASSWORD: Final = "incorrect password"
UNKNOWN_USER: Final = "unknown user"
V2_LOGIN: Final = "v2.Login"

# The loggers determine the package in each line, which `--log-package-levels` refers to.
_V2: Final = logging.getLogger("pyetcd.v2.api")
_V3: Final = logging.getLogger("pyetcd.v3")

# The line for each successful change, by v3 method or v2 command. Key names may be secret, so the
# ordinary log omits a permission's range.
_CHANGES: Final = {
    "Auth.AuthEnable": "auth: enabled auth",
    "Auth.AuthDisable": "auth: disabled auth",
    "Auth.UserAdd": "auth: added user %(user)r",
    "Auth.UserDelete": "auth: deleted user %(user)r",
    "Auth.UserChangePassword": "auth: changed the password of user %(user)r",
    "Auth.UserGrantRole": "auth: granted user %(user)r the role %(role)r",
    "Auth.UserRevokeRole": "auth: revoked from user %(user)r the role %(role)r",
    "Auth.RoleAdd": "auth: added role %(role)r",
    "Auth.RoleDelete": "auth: deleted role %(role)r",
    "Auth.RoleGrantPermission": "auth: granted a permission to role %(role)r",
    "Auth.RoleRevokePermission": "auth: revoked a permission from role %(role)r",
    "v2.EnableAuth": "auth: enabled auth",
    "v2.DisableAuth": "auth: disabled auth",
    "v2.CreateUser": "auth: wrote user %(user)r",
    "v2.UpdateUser": "auth: updated user %(user)r",
    "v2.DeleteUser": "auth: deleted user %(user)r",
    "v2.CreateRole": "auth: created new role %(role)r",
    "v2.UpdateRole": "auth: updated role %(role)r",
    "v2.DeleteRole": "auth: deleted role %(role)r",
}


def has_notice(action: str) -> bool:
    return action in _CHANGES


def log_change(action: str, target: Mapping[str, object]) -> None:
    if text := _CHANGES.get(action):
        (_V2 if action.startswith("v2.") else _V3).log(NOTICE, "%s", text % target)


def log_incorrect_password(method: str, user: str, address: str) -> None:
    if method == V2_LOGIN:
        _V2.warning("auth: incorrect password for user %r", user)
    else:
        _V3.warning("auth: incorrect password for user %r from %s", user, address)
