"""The servers with which the client must work."""

from typing import Final

from scripts.harness.real_etcd import ETCD

SERVERS: Final = ("pyetcd", "etcd")


def command_of(server: str) -> str:
    """Return the command that `pyetcd.testing` needs to start one of the `SERVERS`."""
    if server == "pyetcd":
        return ""
    assert ETCD.is_file(), "etcd 3.5 is missing: install the extra `dev`"
    return f"{ETCD} --enable-v2"
