"""Runs the methods that are coroutines, without asyncio's tasks and futures.

A method returns its response or raises V3Error. It waits for callbacks with `until`, and continues
inside the callback, so nothing else can happen between an event and the code after the `await`.
It cannot await anything from asyncio. Once its client has left, its next wait raises `ClientLeft`.

Do not compile modules with such methods: compiled code does not run `finally` on every path.
"""

from collections.abc import Callable, Coroutine, Generator
from functools import partial
from typing import Any, Final, TypeAlias

from pyetcd.v3.errors import CANCELED, V3Error
from pyetcd.v3.messages import Message
from pyetcd.v3.transport.call import Call, UnaryMethod, charge

# Resumes the method. Its optional argument becomes the result of the `await`.
Resume: TypeAlias = Callable[..., None]
# Returning None means that the method has handed the call to something else, which will end it.
Running: TypeAlias = Coroutine[Any, Any, Message | None]
# Ends a call with the response of its method
Answer: TypeAlias = Callable[[Call, Message], None]
# What a suspended method, such as a waiting lock, counts towards its client's budget
METHOD_BYTES: Final = 4000


class ClientLeft(BaseException):
    """Stops a method whose client has left. The method may clean up, but must not wait again."""


def _answer(call: Call, response: Message) -> None:
    call.answer(response)


def as_callback(method: Callable[[Any, Call], Running], answer: Answer = _answer) -> UnaryMethod:
    """Return a coroutine method in the form that the transports call."""

    def start(request: Any, call: Call) -> None:
        charge(call, METHOD_BYTES)
        _Runner(method(request, call), call, answer).advance(None)

    return start


async def until(start: Callable[[Resume], object]) -> Any:
    """Call `start(resume)`, and wait until something calls `resume`.

    This is for waits that have a timeout. They complete even if the client leaves meanwhile, so
    the method still learns the result of a write.
    """
    return await _Wait(start, is_cancellable=False, is_finite=True)


async def until_or_cancel(
    start: Callable[[Resume], Callable[[], object]], *, is_finite: bool = False
) -> Any:
    """Like `until`, but raise ClientLeft as soon as the client leaves.

    `start` returns a function that stops what it has started, and is called however the wait ends.
    A finite wait also begins for a client that has only closed its side of the connection.
    """
    stops: list[Callable[[], object]] = []
    try:
        return await _Wait(
            lambda resume: stops.append(start(resume)), is_cancellable=True, is_finite=is_finite
        )
    finally:
        # Removed, because they can refer to this wait.
        while stops:
            stops.pop()()


class _Wait:
    """What a suspended method waits for."""

    def __init__(
        self, start: Callable[[Resume], object], *, is_cancellable: bool, is_finite: bool
    ) -> None:
        self.start = start
        self.is_cancellable = is_cancellable
        self.is_finite = is_finite

    def __await__(self) -> Generator["_Wait", Any, Any]:
        return (yield self)


class _Runner:
    """Advances one method from wait to wait, and sends its response."""

    def __init__(self, method: Running, call: Call, answer: Answer) -> None:
        self._method = method
        self._answer = answer
        self._call = call
        # The only wait that may resume the method; None while it runs, and after its end
        self._wait: _Wait | None = None
        # While `start` runs, a list for the result that it may deliver before it returns
        self._early: list[object] | None = None

    def advance(self, result: object) -> None:
        """Run the method until it has to wait, or ends."""
        try:
            if (response := self._run(result)) is not None:
                self._answer(self._call, response)
        except ClientLeft:
            # The transport counts the call as running until it ends.
            self._call.fail(V3Error(CANCELED, "context canceled"))
        except V3Error as error:
            self._close()
            # The frames of its traceback can refer to the error, which is a reference cycle.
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
        """Start a wait; return its result in a list if it is over already."""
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
                pass  # The transport ends the call, with the right status.

    def _close(self) -> None:
        self._wait = None
        self._method.close()
