"""Gives the Python clients of etcd a common interface, so that each load is written only once.

Each library is imported on first use, so that it does not add to the memory of the others.
"""

import asyncio
import queue
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

TIMEOUT_SECONDS: Final = 5

Call = Callable[[], Awaitable[Any]]


class Target(NamedTuple):
    """A member that requires mutual TLS, and the files with which a client connects to it."""

    address: str
    ca_file: str
    cert_file: str
    key_file: str


class Library(NamedTuple):
    """An open client. The coroutines of a blocking client never suspend."""

    client: Any
    put: Callable[[str, bytes], Awaitable[object]]
    get: Callable[[str], Awaitable[bytes]]
    # Starts a watch, and returns a function that waits for its next value.
    watch: Callable[[str], Awaitable[Call]]
    # Runs calls concurrently: in tasks or in threads.
    gather: Callable[[Sequence[Call]], Awaitable[list[Any]]]


async def in_tasks(calls: Sequence[Call]) -> list[Any]:
    return await asyncio.gather(*(call() for call in calls))


async def in_threads(calls: Sequence[Call]) -> list[Any]:
    with ThreadPoolExecutor(len(calls)) as threads:
        return list(threads.map(lambda call: asyncio.run(call()), calls))


async def blocking(function: Callable[..., Any], *args: object) -> Any:
    return function(*args)


def _open(kind: type, target: Target) -> Any:
    from pyetcd.client import tls_context

    tls = tls_context(ca_file=target.ca_file, cert_file=target.cert_file, key_file=target.key_file)
    return kind(target.address, tls=tls, timeout_seconds=TIMEOUT_SECONDS)


@asynccontextmanager
async def async_client(target: Target) -> AsyncIterator[Library]:
    from pyetcd.client import AsyncClient

    async with _open(AsyncClient, target) as client, AsyncExitStack() as watches:

        async def watch(key: str) -> Call:
            events = await watches.enter_async_context(client.watch(key))
            return partial(_next_value, events)

        yield Library(client, client.put, client.get_value, watch, in_tasks)


@asynccontextmanager
async def blocking_client(target: Target) -> AsyncIterator[Library]:
    from pyetcd.client import Client

    async with AsyncExitStack() as stack:
        client = stack.enter_context(_open(Client, target))

        async def watch(key: str) -> Call:
            events = stack.enter_context(client.watch(key))
            return partial(blocking, lambda: next(events).kv.value)

        put, get = partial(blocking, client.put), partial(blocking, client.get_value)
        yield Library(client, put, get, watch, in_threads)


@asynccontextmanager
async def aetcd_client(target: Target) -> AsyncIterator[Library]:
    import aetcd
    import grpc

    # aetcd has no TLS settings, so replace the function that opens its channel.
    credentials = grpc.ssl_channel_credentials(*_read_certificates(target))
    aetcd.rpc.insecure_channel = partial(grpc.aio.secure_channel, credentials=credentials)
    async with aetcd.Client(*target.address.split(":"), timeout=TIMEOUT_SECONDS) as client:

        async def get(key: str) -> bytes:
            return (await client.get(key.encode())).value

        async def watch(key: str) -> Call:
            return partial(_next_value, aiter(await client.watch(key.encode())))

        def put(key: str, value: bytes) -> Awaitable[object]:
            return client.put(key.encode(), value)

        yield Library(client, put, get, watch, in_tasks)


@asynccontextmanager
async def etcd3_client(target: Target) -> AsyncIterator[Library]:
    import aetcd.rpc

    # The messages in etcd3 0.12 were generated for protobuf 3, which aetcd does not accept. aetcd
    # has the same messages for the current protobuf.
    for name in ("kv_pb2", "rpc_pb2"):
        sys.modules[f"etcd3.etcdrpc.{name}"] = getattr(aetcd.rpc, name)
    import etcd3

    with etcd3.client(
        *target.address.split(":"),
        ca_cert=target.ca_file,
        cert_cert=target.cert_file,
        cert_key=target.key_file,
        timeout=TIMEOUT_SECONDS,
    ) as client:

        async def get(key: str) -> bytes:
            return client.get(key)[0]

        async def watch(key: str) -> Call:
            responses = queue.SimpleQueue()
            client.add_watch_callback(key, responses.put)
            return partial(blocking, lambda: responses.get().events[0].value)

        yield Library(client, partial(blocking, client.put), get, watch, in_threads)


def _read_certificates(target: Target) -> list[bytes]:
    return [Path(file).read_bytes() for file in (target.ca_file, target.key_file, target.cert_file)]


async def _next_value(events: AsyncIterator[Any]) -> bytes:
    return (await anext(events)).kv.value


OURS: Final = {"AsyncClient": async_client, "Client": blocking_client}
LIBRARIES: Final = OURS | {"aetcd": aetcd_client, "etcd3": etcd3_client}
