"""Every short sequence of writes that another client can make between a read and a write."""

from itertools import product

from pyetcd.client import Client

OLD, NEW = b"old", b"new"
# None deletes the key. Some sequences restore its value, and some even its version.
SEQUENCES = [writes for count in range(3) for writes in product((OLD, NEW, None), repeat=count)]


def write_all(client: Client, key: str, *values: bytes | None) -> None:
    for value in values:
        if value is None:
            client.delete(key)
        else:
            client.put(key, value)
