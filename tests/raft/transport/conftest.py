"""Runs the transport's tests on real sockets under uvloop and under asyncio's own event loop."""

import asyncio
from collections.abc import Callable, Coroutine, Iterator

import pytest

Run = Callable[[Coroutine[None, None, None]], None]


@pytest.fixture(params=["asyncio", "uvloop"])
def run(request: pytest.FixtureRequest) -> Iterator[Run]:
    """Runs a coroutine to its end; fails for what any callback or forgotten task has raised."""
    factory = asyncio.new_event_loop
    if request.param == "uvloop":
        import uvloop  # not at the top, because `make test-pure` runs the other half without it

        factory = uvloop.new_event_loop
    problems: list[str] = []

    def note(_: asyncio.AbstractEventLoop, context: dict[str, object]) -> None:
        problems.append(f"{context.get('message')}: {context.get('exception')!r}")

    with asyncio.Runner(loop_factory=factory) as runner:
        runner.get_loop().set_exception_handler(note)
        yield runner.run
    assert problems == []
