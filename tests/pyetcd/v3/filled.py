"""Builds a request of any class, for the tests that call every method."""

from enum import IntEnum
from typing import Any

from pyetcd.protocol.messages import Message

LEASE = 7
# It is also a candidate for the lock and the election "secret".
KEY = b"secret/%x" % LEASE
# Fields by name, so that a request gets past validation and aims at the secrets
BYTES = {"key": KEY, "range_end": b"t", "name": b"secret", "text": b"sec"}
NUMBERS = {"ID": LEASE, "lease": LEASE, "TTL": 1000, "revision": 2, "start_revision": 2}
_SECRET_FIELDS = ("value", "password", "hashedPassword", "text", "content")


def filled(kind: Any, *, flags: bool, secret: str = "", depth: int = 0) -> Any:
    """Return a message of any class. `flags` sets every boolean, and every enum to 1.

    `secret` is put in every field that holds a value, a password or a hash.
    """
    message = kind()
    for name, declared in message.fields().items():
        item = declared[0] if isinstance(declared, list) else declared
        value: object
        if secret and name in _SECRET_FIELDS:
            value = secret.encode() if item is bytes else secret
        elif isinstance(item, range):
            value = NUMBERS.get(name)
        elif issubclass(item, Message):
            value = filled(item, flags=flags, secret=secret, depth=depth + 1) if depth < 2 else None
        elif issubclass(item, bool | IntEnum):
            value = item(1) if flags else None
        else:
            value = {bytes: BYTES.get(name), str: "secret-user"}.get(item)
        if value is not None:
            setattr(message, name, [value] if isinstance(declared, list) else value)
    return message
