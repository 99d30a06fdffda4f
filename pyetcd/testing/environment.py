"""Keeps `from_environment`, and the processes that a test starts, away from real clusters."""

import os
import warnings
from collections.abc import Mapping, Sequence
from typing import Final

from pyetcd.client import client_folder, sandbox
from pyetcd.client.environment import variable_names
from pyetcd.client.settings import ConnectionSettings
from pyetcd.testing.server import Server, addresses

_ENDPOINTS: Final = "ETCDCTL_ENDPOINTS"
_CA: Final = "ETCDCTL_CACERT"
# Where a test's clients go until it has started a server. Nothing can listen on this port.
_NOWHERE: Final = "http://127.0.0.1:0"


class Environment:
    """Replaces the connection variables, from its creation until `close`."""

    def __init__(self, inherited: Mapping[str, str]) -> None:
        """Clear the `inherited` variables. What a fixture has set since then stays in effect."""
        self.servers: Sequence[Server] = ()
        self._endpoints, self._ca_file = _NOWHERE, ""
        # The previous and the new value of each variable
        self._replaced: dict[str, tuple[str | None, str | None]] = {}
        for name in variable_names():
            if os.environ.get(name, "") == inherited.get(name) != "":
                self._set(name, None)  # etcdctl refuses a flag even if its variable is empty.
        self._set(client_folder.VARIABLE, "")  # This also rules out the current directory.
        if not _names_test_servers(ConnectionSettings(os.environ.get(_ENDPOINTS, ""))):
            self._set(_ENDPOINTS, _NOWHERE)
        sandbox.confinements.append(self._confine)

    def lead_to(self, servers: Sequence[Server]) -> None:
        """Name these servers in the variables, unless the test has set them itself."""
        endpoints = ",".join(server.url for server in servers)
        ca_file = servers[0].ca_file if endpoints.startswith("https:") else ""
        if os.environ.get(_ENDPOINTS) == self._endpoints:
            self._set(_ENDPOINTS, endpoints)
            if os.environ.get(_CA, "") == self._ca_file != ca_file:
                self._set(_CA, ca_file or None)
        self.servers, self._endpoints, self._ca_file = servers, endpoints, ca_file

    def close(self) -> None:
        sandbox.confinements.remove(self._confine)
        for name, (previous, own) in self._replaced.items():
            # Any other value is from a fixture that outlives the test.
            if os.environ.get(name, own) == own:
                _assign(name, previous)

    def _set(self, name: str, value: str | None) -> None:
        previous, _ = self._replaced.get(name, (os.environ.get(name), None))
        self._replaced[name] = previous, value
        _assign(name, value)

    def _confine(self, given: ConnectionSettings) -> ConnectionSettings:
        """Ignore the variables if they lead elsewhere, as after `load_dotenv(override=True)`."""
        if given.endpoints == self._endpoints and not given.discovery_srv:
            return given
        if _names_test_servers(given):
            return given
        text = (
            f"from_environment() ignores the ETCDCTL_ variables and connects to {self._endpoints},"
            " because they no longer name a test server"
        )
        warnings.warn(text, RuntimeWarning, stacklevel=5)
        return ConnectionSettings(
            self._endpoints, cacert=self._ca_file, command_timeout=given.command_timeout
        )


def _assign(name: str, value: str | None) -> None:
    if value is None:
        os.environ.pop(name, None)
    else:
        os.environ[name] = value


def _names_test_servers(settings: ConnectionSettings) -> bool:
    if settings.discovery_srv:
        return False
    return addresses().issuperset(url.rpartition("://")[2] for url in settings.find_endpoints([""]))
