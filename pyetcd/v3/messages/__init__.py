"""The messages and methods of etcd's v3 API.

    kv.py                one key, and one event of a watch
    rpc.py               requests and responses of the services KV and Watch
    lease.py cluster.py maintenance.py auth_service.py health.py lock.py election.py
                         requests and responses of the other services
    auth.py              users, roles and permissions
    storage.py           what etcd writes to its disk
    services.py          `SERVICES`: the messages and paths of etcd's methods, by gRPC path

    message.py           the base class of all messages, and their JSON form
    rare.py              the binary form of messages that need no code of their own
    parts.py             large messages, which are encoded in steps
    wire.py              the parts of the binary form that all messages share
    method.py            the class of the rows in `SERVICES`
    browse.py            requests and responses that only the web page uses
    candidates.py history.py slow_requests.py
                         requests and responses that only have a JSON form

The files above the empty line are generated: change `pyetcd/v3/proto` and run `make messages`.
"""

from typing import TYPE_CHECKING

from pyetcd.v3.messages.message import Encoded, Message
from pyetcd.v3.messages.method import Method
from pyetcd.v3.messages.parts import Outer, Parts
from pyetcd.v3.messages.wire import DecodeError

if TYPE_CHECKING:
    from pyetcd.v3.messages.services import SERVICES

__all__ = ["SERVICES", "DecodeError", "Encoded", "Message", "Method", "Outer", "Parts"]


def __getattr__(name: str) -> object:
    """Import the table of all methods on first use, because pyetcdctl starts faster without it."""
    if name != "SERVICES":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from pyetcd.v3.messages.services import SERVICES

    return SERVICES
