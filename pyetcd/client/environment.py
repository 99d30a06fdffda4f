"""Configures a client from the variables and the client folder that pyetcdctl reads."""

import os
from collections.abc import Callable, Sequence
from typing import Any, Final

from pyetcd.base.parsers.go_duration import parse_duration
from pyetcd.base.system.side_thread import SideThread
from pyetcd.client import sandbox
from pyetcd.client.endpoints import Endpoints, warn
from pyetcd.client.errors import BadSetting
from pyetcd.client.settings import ConnectionSettings, find_variable, spellings

_NAMES: Final = [name for name in vars(ConnectionSettings()) if name not in ("tls_hint", "flags")]
_TRUE: Final = ("1", "t", "true", "y", "yes", "on")
_FALSE: Final = ("0", "f", "false", "n", "no", "off")


def read_settings(defaults: ConnectionSettings) -> ConnectionSettings:
    """Return `defaults`, overridden by the variables. Raises BadSetting if a value is invalid."""
    values: dict[str, Any] = {}
    for name in _NAMES:
        variable, default = find_variable(name), getattr(defaults, name)
        values[name] = _parse(variable, default) if variable else default
    values["endpoints"] = ",".join(values["endpoints"].split())
    return ConnectionSettings(**values)


def variable_names() -> list[str]:
    """Return the variables that `read_settings` reads."""
    return [variable for name in _NAMES for variable in spellings(name)]


def read_arguments(
    default_endpoint: str, timeout_seconds: float
) -> tuple[dict[str, Any], Callable[[Endpoints], None]]:
    """Return a constructor's arguments, and a function that applies the remaining settings.

    Raises BadSetting.
    """
    defaults = ConnectionSettings(command_timeout=timeout_seconds)
    settings = sandbox.confine(read_settings(defaults)).with_client_folder(warn)
    if not settings.has_password:
        raise BadSetting(
            f"the user {settings.user} has no password; set ETCDCTL_PASSWORD, or unset"
            " ETCDCTL_USER if a client certificate identifies the user"
        )
    username, password = settings.given_user
    endpoints = _find_endpoints(settings, default_endpoint)
    arguments = {
        "endpoints": endpoints,
        "username": username,
        "password": password,
        "tls": settings.find_tls(endpoints, username),
        "timeout_seconds": settings.command_timeout,
    }
    return arguments, settings.apply_to


def _find_endpoints(settings: ConnectionSettings, default: str) -> Sequence[str]:
    if not settings.discovery_srv:
        return settings.find_endpoints([default])
    # DNS discovery needs an event loop, and this thread may already be running one.
    return SideThread("etcd-dns").submit(settings.find_endpoints, [default], warn).result()


def _parse(variable: str, default: object) -> object:
    """Return the value of a variable, converted to the type of its default."""
    text = os.environ[variable]
    if isinstance(default, str):
        return text
    if isinstance(default, bool):
        word = text.strip().lower()
        if word not in _TRUE + _FALSE:
            raise BadSetting(f"invalid {variable}={text!r}: expected true or false")
        return word in _TRUE
    seconds = parse_duration(text)
    if seconds is None or seconds < 0:
        raise BadSetting(f"invalid {variable}={text!r}: expected a duration such as 500ms or 5s")
    return seconds
