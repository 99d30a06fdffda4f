"""Wrappers that let the fixtures observe v3 requests and intercept their responses."""

from collections.abc import Callable
from typing import Any, cast

from pyetcd.v3.transport.call import Call, Methods, Receiver, StreamMethod


def tap_stream(methods: Methods, name: str, observe: Callable[[Any, Call], None]) -> Methods:
    """Wrap the streaming method `name` so that `observe` sees each of its requests."""
    method = cast("StreamMethod", methods[name])
    return methods | {name: lambda call: _TappedStream(method(call), call, observe)}


class _TappedStream:
    def __init__(
        self, receiver: Receiver, call: Call, observe: Callable[[Any, Call], None]
    ) -> None:
        self._receiver = receiver
        self._call = call
        self._observe = observe
        self.on_end = receiver.on_end
        self.on_cancel = receiver.on_cancel

    def on_message(self, request: Any) -> None:
        self._observe(request, self._call)
        self._receiver.on_message(request)


class InterceptedCall:
    """A call whose response goes to `answer`, which may pass it on to the real call."""

    def __init__(self, call: Call, answer: Callable[[Any], None]) -> None:
        self._call = call
        self.answer = answer

    def __getattr__(self, name: str) -> Any:
        return getattr(self._call, name)
