"""An application that keeps writing through the client Service."""

import itertools
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from pyetcd.client import Client, ClientError

PREFIX: Final = "written/"

_PAUSE_SECONDS: Final = 0.5


class Writer:
    def __init__(self) -> None:
        # When each key was acknowledged, in Unix time
        self.acknowledged: dict[str, float] = {}
        self._keys = (f"{PREFIX}{number}" for number in itertools.count())

    @contextmanager
    def running(self, url: str, password: str, tls: ssl.SSLContext | None) -> Iterator[None]:
        stopping = threading.Event()

        def write() -> None:
            with Client(url, username="root", password=password, tls=tls) as client:
                while not stopping.wait(_PAUSE_SECONDS):
                    with suppress(ClientError, TimeoutError):
                        client.put(key := next(self._keys), "value")
                        self.acknowledged[key] = time.time()

        (thread := threading.Thread(target=write)).start()
        try:
            yield
        finally:
            stopping.set()
            thread.join()

    def longest_pause(self, since: float) -> float:
        moments = [moment for moment in list(self.acknowledged.values()) if moment > since]
        return max(end - start for start, end in itertools.pairwise([since, *moments, time.time()]))

    def forget(self, since: float, until: float) -> None:
        """Stop expecting the writes of a period, which a restore may undo."""
        for key, moment in list(self.acknowledged.items()):
            if since < moment < until:
                del self.acknowledged[key]
