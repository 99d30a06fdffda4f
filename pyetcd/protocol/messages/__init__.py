"""The messages and methods of etcd's v3 API.

    kv.py                key-value pairs and watch events
    rpc.py               requests and responses of the KV and Watch services
    lease.py cluster.py maintenance.py auth_service.py health.py lock.py election.py
                         requests and responses of the other services
    auth.py              users, roles and permissions
    storage.py           what etcd writes to its disk
    services.py          `SERVICES`: the messages and paths of etcd's methods, by gRPC path

    message.py           the base class of all messages, and their JSON form
    rare.py              table-driven encoding for infrequent messages
    parts.py             large messages, which are encoded in steps
    wire.py              the protobuf wire format primitives
    method.py            `Method`, the type of each entry in `SERVICES`
    browse.py key_file.py
                         requests and responses that only the web UI uses
    candidates.py history.py slow_requests.py top.py
                         requests and responses that only have a JSON form

The files in the first group are generated. To change them, edit `pyetcd/protocol/proto` and run
`make messages`.
"""

from pyetcd.protocol.messages.message import Encoded, Message
from pyetcd.protocol.messages.method import Method
from pyetcd.protocol.messages.parts import Outer, Parts
from pyetcd.protocol.messages.wire import DecodeError

__all__ = ["DecodeError", "Encoded", "Message", "Method", "Outer", "Parts"]
