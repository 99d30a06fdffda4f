"""A wrapper that records each breach of the contract in raft/README.md."""

import threading
from collections.abc import Iterable, Iterator
from typing import Any

from raft import Context, Frozen


class Strict:
    """Passes the calls on to an application, and appends to `breaches` what should not happen."""

    def __init__(self, application: Any, breaches: list[str], *, is_frozen: bool) -> None:
        self.application = application
        self.is_alive = False
        self._breaches = breaches
        self._is_frozen = is_frozen
        self._thread = threading.get_ident()
        self._index = 0

    def apply(self, command: bytes, context: Context) -> Any:
        self._check("apply", may_overlap=self._is_frozen)
        if context.index <= self._index:
            self._breaches.append(f"command {context.index} after {self._index}")
        self._index = context.index
        return self.application.apply(command)

    def capture(self) -> Iterable[bytes]:
        self._check("capture", may_overlap=False)
        self.is_alive = True
        chunks = self._stream([b"%d" % self._index, *self.application.capture()])
        return Frozen(chunks) if self._is_frozen else chunks

    def restore(self, chunks: Iterable[bytes]) -> None:
        self._check("restore", may_overlap=False)
        index, *rest = chunks
        self._index = int(index)
        self.application.restore(rest)

    def _stream(self, chunks: list[bytes]) -> Iterator[bytes]:
        try:
            for chunk in chunks:
                self._check("reading", may_overlap=True)
                yield chunk
        finally:
            self.is_alive = False

    def _check(self, call: str, *, may_overlap: bool) -> None:
        if threading.get_ident() != self._thread:
            self._breaches.append(f"{call} in another thread")
        if self.is_alive and not may_overlap:
            self._breaches.append(f"{call} while a capture is alive")
