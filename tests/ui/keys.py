"""Reads and writes keys through the JSON gateway."""

from base64 import b64decode, b64encode

from pyetcd.testing.gateway import call


def encode(data: str | bytes) -> str:
    return b64encode(data.encode() if isinstance(data, str) else data).decode()


def put(etcd, key, value="") -> None:
    call(etcd.url, "kv/put", key=encode(key), value=encode(value))


def put_together(etcd, values, **options) -> None:
    puts = [{"key": encode(key), "value": encode(value)} for key, value in values.items()]
    call(etcd.url, "kv/txn", success=[{"request_put": request | options} for request in puts])


def delete(etcd, key, range_end=b"") -> None:
    call(etcd.url, "kv/deleterange", key=encode(key), range_end=encode(range_end))


def get(etcd, key) -> str | None:
    found = call(etcd.url, "kv/range", key=encode(key)).get("kvs")
    return b64decode(found[0].get("value", "")).decode() if found else None
