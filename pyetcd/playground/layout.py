"""The playground's members, ports and files."""

import socket
from pathlib import Path
from typing import Final, NamedTuple

from pyetcd.base.system import probe

HOST: Final = "127.0.0.1"
NAMES: Final = ("infra0", "infra1", "infra2")
DIRECTORY: Final = Path("local-cluster")
DEFAULT_BASE_PORT: Final = 2379
_PORT_STEP: Final = 1000
BASE_PORTS: Final = range(1025, 65536 - 2 * _PORT_STEP - 2)
_PORT_FILE: Final = DIRECTORY / "base-port"
# Windows takes two seconds to refuse a connection, whereas an open port accepts it immediately.
_PROBE_SECONDS: Final = 0.05


class PlaygroundError(Exception):
    """A command failed; the message says why."""


class Ports(NamedTuple):
    """All ports, which follow from the client port of the first member."""

    base: int

    @property
    def ui(self) -> int:
        return self.base - 1

    def client(self, name: str) -> int:
        return self.base + _PORT_STEP * NAMES.index(name)

    def advertised_peer(self, name: str) -> int:
        """Return the port at which `Network` accepts connections for a member."""
        return self.client(name) + 1

    def real_peer(self, name: str) -> int:
        return self.client(name) + 2


def url(port: int) -> str:
    return f"http://{HOST}:{port}"


def is_in_use(port: int) -> bool:
    # Binding would miss a listener on all addresses, which macOS and Windows allow beside it.
    with socket.socket() as connection:
        connection.settimeout(_PROBE_SECONDS)
        return connection.connect_ex((HOST, port)) == 0


def check_ports(*ports: int) -> None:
    """Raise PlaygroundError if another program uses one of the ports."""
    for port in ports:
        if is_in_use(port):
            raise PlaygroundError(f"another program uses port {port}; stop it first")


def data_path(name: str) -> Path:
    return DIRECTORY / f"{name}.etcd"


def log_path(name: str) -> Path:
    return DIRECTORY / f"{name}.log"


def save_ports(ports: Ports) -> None:
    DIRECTORY.mkdir(exist_ok=True)
    _PORT_FILE.write_text(f"{ports.base}\n")


def saved_ports() -> Ports | None:
    """Return the ports that the members' data refers to, or None if they are not known."""
    if not any(probe.exists(data_path(name)) for name in NAMES):
        return None
    try:
        return Ports(int(_PORT_FILE.read_text()))
    except FileNotFoundError:
        return None  # The file is absent in old directories.
    except ValueError:
        raise PlaygroundError(f"{_PORT_FILE} must contain the client port of {NAMES[0]}") from None
