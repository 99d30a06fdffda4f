"""The servers with which the client must work, and the routes by which it reaches them."""

from typing import Final

import pytest

from scripts.harness.real_etcd import ETCD
from tests.support.other_servers import needs_haproxy

SERVERS: Final = ("pyetcd", "etcd")
ROUTES: Final = ("direct", pytest.param("haproxy", marks=needs_haproxy))


def command_of(server: str) -> str:
    """Return the command that `pyetcd.testing` needs to start one of the `SERVERS`."""
    if server == "pyetcd":
        return ""
    assert ETCD.is_file(), "etcd 3.5 is missing: install the extra `dev`"
    return f"{ETCD} --enable-v2"
