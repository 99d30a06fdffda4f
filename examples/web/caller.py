"""Calls any instance of the service that cluster.py registers."""

import random

import httpx

from pyetcd.client import Client

client = Client.from_environment()
known: set[str] = set()


def addresses(keys: dict[str, str]) -> set[str]:
    """Keep the last addresses while none is listed, as when all workers are being replaced."""
    global known
    known = set(keys.values()) or known
    return known


hosts = client.settings("app/hosts/", addresses, cache_file="~/.cache/app-hosts.json")
http = httpx.Client(timeout=httpx.Timeout(30, connect=2))


def get(path: str) -> httpx.Response:
    errors: dict[str, Exception] = {}
    while untried := hosts.value - errors.keys():
        address = random.choice(list(untried))
        try:
            return http.get(f"http://{address}{path}")
        except (httpx.ConnectTimeout, httpx.NetworkError, httpx.RemoteProtocolError) as error:
            errors[address] = error
    raise ConnectionError(f"no instance is available; tried {errors}")
