"""A transport that serves the keys API from a dictionary, so that tests can run in virtual time."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from typing import Any, Literal
from urllib.parse import parse_qsl, urlsplit

from pyetcd.client.request import Answer, EndpointRequest
from pyetcd.client.transport import CONTINUE_SECONDS, NoAnswer, NoSignOfLife, OnHeader
from pyetcd.client.v2 import Attempt, Client, Event, Node
from pyetcd.protocol.v2_errors import EtcdError, KeyExists, KeyNotFound
from tests.pyetcd.client.v2.fake_member import InOrder

URLS = ("http://a:1", "http://b:1", "http://c:1")
TIMEOUT_SECONDS = 5

State = Literal["working", "down", "hung", "leaderless"]


def now() -> float:
    return asyncio.get_running_loop().time()


async def cancel(task: asyncio.Task[Any]) -> None:
    task.cancel()
    await asyncio.wait([task])


async def _nothing(_call: str) -> None:
    pass


class FakeCluster:
    """Members that share one store. TTLs run on the event loop's clock."""

    def __init__(self, size: int = 1) -> None:
        self.urls = URLS[:size]
        self.states: dict[str, State] = dict.fromkeys(self.urls, "working")
        self.nodes: dict[str, Node] = {}
        self.index = 1
        self.history: list[Event] = []
        # The name of every request so far, and the endpoints of the open long polls
        self.calls: list[str] = []
        self.polls: list[str] = []
        # Called with a request's name before and after it is executed. They may sleep or raise.
        self.before: Callable[[str], Awaitable[None]] = _nothing
        self.after: Callable[[str], Awaitable[None]] = _nothing
        self._changed = asyncio.Event()
        self._expiries: dict[str, asyncio.TimerHandle] = {}

    def client(self) -> Client:
        return Client(self.urls, username="u", password="p", rng=InOrder(), transport=self)

    def become(self, state: State, *urls: str) -> None:
        """Change the state of some members, or by default of all."""
        self.states.update(dict.fromkeys(urls or self.urls, state))
        self._wake()

    def put(self, key: str, value: str = "", ttl_seconds: int = 999) -> Event:
        self.index += 1
        self.nodes[key] = Node(key, value, created_index=self.index, modified_index=self.index)
        self._expire_in(key, ttl_seconds)
        return self._publish("set", self.nodes[key])

    def remove(self, key: str, action: str = "delete") -> Event:
        node = self._find(key)
        self.index += 1
        self._expiries.pop(key).cancel()
        del self.nodes[key]
        return self._publish(action, replace(node, modified_index=self.index, value=""))

    async def close(self) -> None:
        self.calls.append("close")

    async def exchange(
        self,
        endpoint: str,
        url: str,
        request: EndpointRequest,
        headers: Mapping[str, str],
        on_header: OnHeader | None,
    ) -> tuple[Answer, str]:
        assert headers["Authorization"] == "Basic dTpw"
        seconds = request.timeout_seconds or TIMEOUT_SECONDS
        try:
            async with asyncio.timeout(None if request.waits else seconds):
                if self.states[endpoint] == "hung" and "Expect" in headers:
                    await asyncio.sleep(CONTINUE_SECONDS)
                    raise NoSignOfLife(Attempt(endpoint, "timeout", unsent=True))
                return await self._serve(endpoint, request, on_header), ""
        except TimeoutError:
            raise NoAnswer(Attempt(endpoint, "timeout")) from None
        except EtcdError as error:
            return _json({"errorCode": error.code, "index": self.index}, 400), ""

    async def _serve(
        self, endpoint: str, request: EndpointRequest, on_header: OnHeader | None
    ) -> Answer:
        target = urlsplit(request.target)
        key = target.path.removeprefix("/v2/keys")
        fields = dict(parse_qsl(f"{target.query}&{request.body.decode()}"))
        call = next(
            (name for name in ("wait", "refresh") if name in fields), request.method.lower()
        )
        call = "probe" if key == target.path else call
        self.calls.append(call)
        state = self.states[endpoint]
        if state == "down":
            raise NoAnswer(Attempt(endpoint, "refused", unsent=True))
        if state == "hung" or (state == "leaderless" and call not in ("probe", "wait")):
            await asyncio.Event().wait()
        await self.before(call)
        if call == "probe":
            return _json({"health": "true" if state == "working" else "false"})
        if call == "wait":
            on_header(self.index)
            event = await self._wait(endpoint, key, int(fields["waitIndex"]) or self.index + 1)
            if event is None:
                return Answer(200, b"")
        else:
            event = self._execute(call, key, fields)
        response = _json({"action": event.action, "node": _fields(event.node)}, index=self.index)
        await self.after(call)
        return response

    def _execute(self, call: str, key: str, fields: dict[str, str]) -> Event:
        if call == "put":
            if key in self.nodes and fields.get("prevExist") == "false":
                raise KeyExists(key)
            return self.put(key, fields.get("value", ""), int(fields["ttl"]))
        if call == "delete":
            return self.remove(key)
        if call == "refresh":
            self._find(key)
            self._expire_in(key, int(fields["ttl"]))
        else:
            assert fields["quorum"] == "true"
        children = tuple(node for name, node in self.nodes.items() if name.startswith(key + "/"))
        return Event(call, Node(key, is_dir=True, nodes=children) if children else self._find(key))

    async def _wait(self, endpoint: str, key: str, index: int) -> Event | None:
        self.polls.append(endpoint)
        try:
            while self.states[endpoint] != "down":
                for event in self.history if self.states[endpoint] == "working" else ():
                    node = event.node
                    if node.modified_index >= index and f"{node.key}/".startswith(f"{key}/"):
                        return event
                await self._changed.wait()
            return None
        finally:
            self.polls.remove(endpoint)

    def _find(self, key: str) -> Node:
        if key not in self.nodes:
            raise KeyNotFound(key)
        return self.nodes[key]

    def _expire_in(self, key: str, seconds: int) -> None:
        if key in self._expiries:
            self._expiries[key].cancel()
        loop = asyncio.get_running_loop()
        self._expiries[key] = loop.call_later(seconds, self.remove, key, "expire")

    def _publish(self, action: str, node: Node) -> Event:
        self.history.append(Event(action, node))
        self._wake()
        return self.history[-1]

    def _wake(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()


def _json(value: object, status: int = 200, index: int = 0) -> Answer:
    return Answer(status, json.dumps(value).encode(), index)


def _fields(node: Node) -> dict[str, object]:
    return {
        "key": node.key,
        "value": node.value,
        "nodes": [_fields(child) for child in node.nodes],
        "createdIndex": node.created_index,
        "modifiedIndex": node.modified_index,
    }
