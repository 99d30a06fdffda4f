"""Runs coroutine methods without asyncio's tasks and futures.

A method returns its response or raises V3Error. It waits for callbacks with `until` and resumes
inside the callback, so nothing else can run between an event and the code after the `await`. A
method cannot await anything from asyncio. Once the client disconnects, the method's next wait
raises `ClientLeft`.

Do not compile modules that contain coroutine methods: compiled code does not run `finally` on every
path.
"""

from collections.abc import Callable, Coroutine, Generator
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, TypeAlias

from pyetcd.protocol.messages import Message
from pyetcd.protocol.v3_errors import CANCELED, V3Error
from pyetcd.v3.transport.call import Call, UnaryMethod, charge

# A callback that resumes the method. Its optional argument becomes the result of the `await`.
Resume: TypeAlias = Callable[..., None]
# A running method. It returns None if it has handed the call to other code that will complete it.
Running: TypeAlias = Coroutine[Any, Any, Message | None]
# Completes a call with the method's response
Answer: TypeAlias = Callable[[Call, Message], None]
# The bytes charged to the client's budget for each suspended method, such as a pending lock call
METHOD_BYTES: Final = 4000


class ClientLeft(BaseException):
    """Raised in a method whose client has disconnected. The method may clean up, but not wait."""


def _answer(call: Call, response: Message) -> None:
    call.answer(response)


def as_callback(method: Callable[[Any, Call], Running], answer: Answer = _answer) -> UnaryMethod:
    """Adapt a coroutine method to the callback interface that the transports use."""

    def start(request: Any, call: Call) -> None:
        charge(call, METHOD_BYTES)
        _Runner(method(request, call), call, answer).advance(None)

    return start


async def until(start: Callable[[Resume], object]) -> Any:
    """Call `start(resume)`, and wait until something calls `resume`.

    Use this for waits that have a timeout. They complete even if the client disconnects, so the
    method still learns the result of a write.
    """
    return await _Wait(start, is_cancellable=False, is_finite=True)


async def until_or_cancel(
    start: Callable[[Resume], Callable[[], object]], *, is_finite: bool = False
) -> Any:
    """Like `until`, but raise ClientLeft as soon as the client disconnects.

    `start` returns a cleanup function, which is called no matter how the wait finishes. If
    `is_finite` is true, the wait starts even if the client has half-closed the connection.
    """
    stops: list[Callable[[], object]] = []
    try:
        return await _Wait(
            lambda resume: stops.append(start(resume)), is_cancellable=True, is_finite=is_finite
        )
    finally:
        # Empty the list, which would otherwise form a reference cycle with the wait.
        while stops:
            stops.pop()()


@dataclass(eq=False, repr=False)
class _Wait:
    """An awaitable that tells `_Runner` how to start a wait and whether it can be cancelled."""

    start: Callable[[Resume], object]
    is_cancellable: bool
    is_finite: bool

    def __await__(self) -> Generator[_Wait, Any, Any]:
        return (yield self)


class _Runner:
    """Advances one method from wait to wait, and sends its response."""

    def __init__(self, method: Running, call: Call, answer: Answer) -> None:
        self._method = method
        self._answer = answer
        self._call = call
        # The only wait that may resume the method, or None if the method is running or finished
        self._wait: _Wait | None = None
        # Collects a result that is delivered synchronously by `_Wait.start`. None at other times.
        self._early: list[object] | None = None

    def advance(self, result: object) -> None:
        """Run the method until it suspends or finishes."""
        try:
            if (response := self._run(result)) is not None:
                self._answer(self._call, response)
        except ClientLeft:
            # Fail the call, or the transport would keep counting it as active.
            self._call.fail(V3Error(CANCELED, "context canceled"))
        except V3Error as error:
            self._close()
            # Drop the traceback, whose frames may form a reference cycle with the error.
            self._call.fail(error.with_traceback(None))
        except Exception as bug:
            self._close()
            self._call.crash(bug)

    def _run(self, result: object) -> Message | None:
        try:
            while early := self._begin(self._method.send(result)):
                (result,) = early
        except StopIteration as end:
            response: Message | None = end.value
            return response
        return None

    def _begin(self, wait: object) -> list[object]:
        """Start a wait. If it completes immediately, return a list containing its result."""
        if not isinstance(wait, _Wait):
            raise TypeError(f"a v3 method awaited {wait!r}; wrap a callback with `until` instead")
        call = self._call
        if call.is_closed or (call.has_left and not wait.is_finite):
            self._method.throw(ClientLeft())
        if wait.is_cancellable:
            call.on_cancel(self._on_cancel)
        early: list[object] = []
        self._wait, self._early = wait, early
        wait.start(partial(self._resume, wait))
        self._early = None
        return early

    def _resume(self, wait: _Wait, result: object = None) -> None:
        if wait is self._wait:
            self._wait = None
            if self._early is None:
                self.advance(result)
            else:
                self._early.append(result)

    def _on_cancel(self) -> None:
        if self._wait is not None and self._wait.is_cancellable:
            self._wait = None
            try:
                self._method.throw(ClientLeft())
            except ClientLeft:
                pass  # The transport closes the call with the appropriate status.

    def _close(self) -> None:
        self._wait = None
        self._method.close()
