"""Clients whose watches report a lost connection, which python-etcd3's programs handle."""

from functools import partialmethod
from typing import Final

from pyetcd.client import etcd3 as _original
from pyetcd.client.etcd3.client import *  # noqa: F403

# Long enough for a restart or an election
_RECONNECT_SECONDS: Final = 10.0


class Etcd3Client(_original.Etcd3Client):
    """A client for which `reconnect_seconds` is set by default. `client` is an alias."""

    __init__ = partialmethod(_original.Etcd3Client.__init__, reconnect_seconds=_RECONNECT_SECONDS)


class MultiEndpointEtcd3Client(_original.MultiEndpointEtcd3Client):
    """A client of several `Endpoint` objects, for which `reconnect_seconds` is set by default."""

    __init__ = partialmethod(
        _original.MultiEndpointEtcd3Client.__init__, reconnect_seconds=_RECONNECT_SECONDS
    )


client = Etcd3Client
