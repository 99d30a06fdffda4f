"""The guard keeps the tokens of streams valid in short steps, and logs no unauthorized key."""

from collections.abc import Callable
from itertools import count
from typing import Any
from unittest.mock import Mock

import pytest

from pyetcd.base.scheduler import SLICE_SECONDS, Scheduler
from pyetcd.protocol.messages.rpc import PutRequest, WatchResponse
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.services.guard import STREAMS_PER_STEP, Guard
from pyetcd.v3.services.tokens import Identity
from tests.pyetcd.v3.services.clients import RecordedCall
from tests.pyetcd.v3.services.secured import secured


class Server:
    """Calls back in the order of the calls."""

    def __init__(self) -> None:
        self.callbacks: list[Callable[[], object]] = []
        self.scheduler = Scheduler(self.call_later, count(step=SLICE_SECONDS).__next__)

    def call_later(self, _: float, callback: Callable[[], object]) -> None:
        self.callbacks.append(callback)


class Tokens:
    """Counts the uses of tokens."""

    def __init__(self, *, expire_unused: bool) -> None:
        self.expire_unused = expire_unused
        self.uses = 0

    def identify(self, _: str) -> Identity:
        self.uses += 1
        return Identity("alice", 1)


def uses_by_iteration(tokens: Any, streams: int, iterations: int) -> list[int]:
    """Return how often tokens were used in each iteration after some streams have begun."""
    server: Any = Server()
    state = V3State()
    state.auth.enabled = True
    guard = Guard(server, state, tokens, token_seconds=9)
    for _ in range(streams):
        guard.add_stream(RecordedCall(WatchResponse, {"token": "t"}))
    uses = []
    for _ in range(iterations):
        before = tokens.uses
        steps, server.callbacks = server.callbacks[:1], []  # without the next timer
        for step in steps:
            step()
        uses.append(tokens.uses - before)
    return uses


@pytest.mark.sources_only("replaces the server of a member")
def test_tokens_of_many_streams_are_renewed_in_several_iterations() -> None:
    uses = uses_by_iteration(Tokens(expire_unused=True), streams=250, iterations=4)
    assert uses == [0, STREAMS_PER_STEP, STREAMS_PER_STEP, 50]


@pytest.mark.sources_only("replaces the server of a member")
@pytest.mark.parametrize("streams", [1, 250])
def test_tokens_with_a_fixed_expiry_are_not_renewed(streams: int) -> None:
    assert sum(uses_by_iteration(Tokens(expire_unused=False), streams, iterations=4)) == 0


@pytest.mark.sources_only("replaces the server of a member")
@pytest.mark.parametrize(("ttl", "interval"), [(1, 1), (9, 3)])
def test_streams_share_one_timer_which_stops_with_the_last_of_them(ttl, interval) -> None:
    server, state = Mock(), V3State()
    guard = Guard(server, state, Tokens(expire_unused=True), ttl)
    calls = [RecordedCall(WatchResponse, {"token": "t"}) for _ in range(2)]
    for is_enabled in (False, True):
        state.auth.enabled = is_enabled
        assert not server.call_later.called
        for call in calls:
            guard.add_stream(call)
    for call in calls:
        guard.remove_stream(call)
    seconds, callback = server.call_later.call_args.args
    callback()
    assert (seconds, server.call_later.call_count) == (interval, 1)


def test_slow_request_shows_its_key_only_if_it_was_permitted() -> None:
    world = secured(3)
    client = world.client
    world.cluster.isolate(client.member)
    client.begin("KV.Put", PutRequest(b"a"), token=world.alice)
    client.begin("KV.Put", PutRequest(b"from a stranger"))
    world.cluster.run(10)
    recorded = client.member.server.pending.slow.latest
    assert {(slow.kind, slow.key) for slow in recorded} == {("Put", b"a"), ("Put", b"")}
