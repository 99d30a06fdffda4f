"""Fixtures that run a test with both clients, against both pyetcd and etcd."""

import asyncio
import inspect
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractAsyncContextManager, contextmanager
from typing import Any

import pytest
import pytest_asyncio

from pyetcd.client import AsyncClient, Client
from pyetcd.testing import Server
from tests.locks.sites import EtcdSite, V3Program, etcd_site
from tests.pyetcd.client.v3.relay import Relay
from tests.pyetcd.client.v3.servers import ROUTES, SERVERS, command_of

FLAGS = (
    "--experimental-watch-progress-notify-interval=100ms",
    "--heartbeat-interval=10",
    "--election-timeout=100",
)


class Awaited:
    """Gives an `AsyncClient`, and the iterators that it returns, the interface of `Client`."""

    def __init__(self, runner: asyncio.Runner, target: Any) -> None:
        self._runner = runner
        self._target = target

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._target, name)
        return lambda *args, **options: self._convert(method(*args, **options))

    def __iter__(self) -> Awaited:
        return self

    def __next__(self) -> Any:
        try:
            return self._convert(anext(self._target))
        except StopAsyncIteration:
            raise StopIteration from None

    def _convert(self, result: Any) -> Any:
        if inspect.iscoroutine(result):
            result = self._runner.run(result)
        elif isinstance(result, AbstractAsyncContextManager) and type(result) is not AsyncClient:
            return self._entered(result)
        is_async = isinstance(result, AsyncClient | AsyncIterator)
        return Awaited(self._runner, result) if is_async else result

    @contextmanager
    def _entered(self, manager: AbstractAsyncContextManager[Any]) -> Iterator[Any]:
        value = self._convert(manager.__aenter__())
        try:
            yield value
        finally:
            self._convert(manager.__aexit__(None, None, None))


@pytest.fixture(scope="module", params=SERVERS)
def any_server(request: pytest.FixtureRequest) -> Iterator[Server]:
    with Server(*FLAGS, command=command_of(request.param)) as server:
        yield server


@pytest.fixture(params=["blocking", "asyncio"])
def any_client(request: pytest.FixtureRequest, any_server: Server) -> Iterator[Any]:
    """A client of an empty store, with the interface of `Client`."""
    any_server.client.delete_prefix("")
    if request.param == "blocking":
        with Client(any_server.url) as client:
            yield client
    else:
        with asyncio.Runner() as runner:
            awaited = Awaited(runner, AsyncClient(any_server.url))
            yield awaited
            awaited.close()


@pytest_asyncio.fixture(params=ROUTES)
async def any_relay(request: pytest.FixtureRequest, any_server: Server) -> AsyncIterator[Relay]:
    """A relay to an empty store, which clients reach directly or through HAProxy."""
    any_server.client.delete_prefix("")
    async with Relay(any_server.url, request.param) as relay:
        yield relay


@pytest.fixture
def site() -> Iterator[EtcdSite]:
    """A simulated member, with programs that use it in virtual time."""
    with etcd_site(V3Program) as opened:
        yield opened
