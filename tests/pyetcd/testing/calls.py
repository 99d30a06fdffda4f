"""Calls that the client of a server does not have."""

import json
import time
import urllib.request
from base64 import b64encode
from types import SimpleNamespace
from urllib.error import HTTPError
from urllib.parse import urlencode

import pytest

from pyetcd.testing import Server, network
from pyetcd.testing.gateway import call

SECONDS = 20


def stop_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let time pass for in-process servers only through `advance`, so no stall expires a TTL."""
    now = time.monotonic_ns()
    clocks = SimpleNamespace(monotonic_ns=lambda: now, time_ns=time.time_ns)
    monkeypatch.setattr(network, "time", clocks)


def put_for(etcd: Server, key: str, *, ttl: int) -> None:
    """Write a key with a lease that nobody renews."""
    lease = call(etcd.url, "lease/grant", TTL=ttl)["ID"]
    call(etcd.url, "kv/put", key=b64encode(key.encode()).decode(), lease=lease)


def put_v2(etcd: Server, key: str, value: str, **fields: object) -> int:
    """Write a key of the v2 API, and return its index."""
    form = urlencode({"value": value, **fields}).encode()
    request = urllib.request.Request(f"{etcd.url}/v2/keys/{key}", form, method="PUT")
    with urllib.request.urlopen(request, timeout=SECONDS) as response:
        return int(json.load(response)["node"]["modifiedIndex"])


def get_v2(etcd: Server, key: str) -> str | None:
    """Return the value of a key of the v2 API, or None if it does not exist."""
    try:
        with urllib.request.urlopen(f"{etcd.url}/v2/keys/{key}", timeout=SECONDS) as response:
            value: str = json.load(response)["node"]["value"]
            return value
    except HTTPError as error:
        error.close()
        if error.code != 404:
            raise
        return None
