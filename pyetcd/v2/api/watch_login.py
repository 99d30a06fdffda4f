"""Closes a watch once the user who opened it has been deleted or has another password."""

from typing import Protocol

from pyetcd.base.scheduler import Scheduler
from pyetcd.http import Request
from pyetcd.v2.api.authentication import Guard
from pyetcd.v2.api.sessions import read_credential
from pyetcd.v2.store import Event
from pyetcd.v2.store.history import CAPACITY


class Watch(Protocol):
    """A poll or a stream; see `watch.py`."""

    @property
    def is_open(self) -> bool: ...
    def on_event(self, event: Event) -> None: ...
    def send(self) -> None: ...
    def leave(self) -> None: ...
    def on_events_lost(self) -> None: ...


class WatchLogin:
    """Passes events on to a watch, but checks its credentials again after users have changed.

    Events wait during the check, so a client whose password is still right misses nothing.
    """

    def __init__(
        self, watch: Watch, request: Request, header: bytes, guard: Guard, scheduler: Scheduler
    ) -> None:
        self._watch = watch
        self._request = request
        self._header = header
        self._guard = guard
        self._scheduler = scheduler
        # The auth revision at which the credentials were last accepted
        self._revision = guard.auth.revision_in_force
        self._held: list[Event] = []

    def on_event(self, event: Event) -> None:
        if not self._held:
            if self._revision == self._guard.auth.revision_in_force:
                self._watch.on_event(event)
                return
            # Defer the check, because this runs inside a write to the store.
            self._scheduler.call_later(0.0, self._begin_check)
        if len(self._held) < CAPACITY:
            self._held.append(event)

    def _begin_check(self) -> None:
        # Start the response first, because the check replaces the request's `on_disconnect`.
        self._watch.send()
        self._scheduler.call(self._check, self._request, None)

    def _check(self, request: Request) -> None:
        watch, guard = self._watch, self._guard
        if guard.auth.enabled and watch.is_open:
            if guard.sessions.access(request, self._header, self._check, self._refuse) is None:
                return
        self._revision = guard.auth.revision_in_force
        held, self._held = self._held, []
        for event in held:
            if watch.is_open:
                watch.on_event(event)
        if len(held) == CAPACITY:
            self._close(request)  # Later events may have been dropped, so the client must resume.

    def _refuse(self, request: Request) -> None:
        if request.observer is not None and (credential := read_credential(self._header)):
            request.observer.on_revoked(request, credential[0])
        self._close(request)

    def _close(self, _: Request) -> None:
        if self._watch.is_open:
            self._watch.leave()
            self._watch.on_events_lost()
