"""A signal handler's exception, wherever it strikes a blocking call, leaves no lock behind."""

import gc
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Any

import pytest

import raft
from pyetcd.client import Client
from pyetcd.client.v3.block import Block
from raft.objects import Lock, Objects, Queue
from scripts.harness.processes import free_port, wait_for
from tests.locks.sites import LONG_TTL, NAME

WAIT_SECONDS = 30

pytestmark = [
    pytest.mark.slow,
    # An interrupt can strike a destructor, or drop a coroutine or context manager before its use.
    pytest.mark.filterwarnings("ignore::RuntimeWarning"),
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"),
]


def interrupt_everywhere(action: Callable[[], object], check: Callable[[], object]) -> None:
    """Raise KeyboardInterrupt wherever Python handles signals, at one place per round."""
    for position in count():
        places = count()

        def interrupt(frame, event, function, position=position, places=places):
            if event == "c_return" and function.__name__ == "__enter__":
                return  # Python handles no signal until the `with` block has begun.
            # No code can guard its own entry, and an open block must survive garbage collection.
            exits = Lock.__exit__.__code__, Block.__exit__.__code__
            is_unguarded = event == "call" and frame.f_code in exits
            if event in ("call", "c_return") and not is_unguarded and next(places) == position:
                raise KeyboardInterrupt

        with suppress(KeyboardInterrupt):
            sys.setprofile(interrupt)
            try:
                action()
            finally:
                sys.setprofile(None)
        check()
        if next(places) <= position:
            break
    assert position > 20
    gc.collect()


def enter(make_lock: Callable[[], Any]) -> None:
    with make_lock():
        pass


@pytest.fixture
def server(tmp_path) -> Iterator[raft.BlockingServer[Any]]:
    url = f"http://127.0.0.1:{free_port()}"
    options: dict[str, Any] = {"founders": {1: url}, "heartbeat_seconds": 0.01}
    with raft.BlockingServer(raft.Server(1, Objects(), tmp_path, url, **options)) as started:
        yield started


def test_v3_lock_is_free_after_an_interrupt(etcd):
    with Client(etcd.url) as client:
        interrupt_everywhere(
            partial(enter, partial(client.lock, NAME, ttl_seconds=LONG_TTL)),
            partial(enter, partial(client.lock, NAME, wait_seconds=WAIT_SECONDS)),
        )


def test_raft_lock_is_free_and_reusable_after_an_interrupt(server):
    def check() -> None:
        lock.acquire(WAIT_SECONDS)
        lock.release()

    lock = Lock(server, NAME, LONG_TTL)
    interrupt_everywhere(partial(enter, lambda: lock), check)


def test_raft_queue_keeps_the_item_of_an_interrupted_take(server):
    def check() -> None:
        if taken:
            queue.put(taken.pop())
        wait_for(lambda: queue.size() == 1, WAIT_SECONDS, "the item's return")

    def take() -> None:
        taken[:] = [queue.take(block=True, timeout=WAIT_SECONDS)]

    queue, taken = Queue(server, "jobs"), ["item"]
    check()
    interrupt_everywhere(take, check)
