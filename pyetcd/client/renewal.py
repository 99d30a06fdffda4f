"""Renews leases and keys before their TTL runs out, for the v3 and the v2 client.

A renewal goes to the preferred endpoint. If that fails or hangs, the client tries the other
endpoints in quick succession without giving up on earlier attempts, since a slow response is as
good as a fast one. One second in which any member works is then enough to renew.

A routine renewal, which follows no recent outage, first waits as long as an election takes. While
the leader hangs, no other member can help, and a burst of TLS handshakes would delay the election.

To survive an outage of nearly a whole TTL that can begin at any moment, a client would have to
renew about twice a second, whatever the TTL. Since every renewal is a log entry, the client renews
only four times per TTL, and retries aggressively once a renewal is overdue.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Final, TypeAlias

from pyetcd.base.system import real_time as time
from pyetcd.client.endpoints import Endpoints
from pyetcd.client.errors import ClientError
from pyetcd.client.forks import Origin
from pyetcd.protocol.renewals import MAX_DELAY_SECONDS
from pyetcd.protocol.v2_errors import EtcdError

# Sends one renewal to an endpoint, with a timeout in seconds. Returns the new TTL in seconds, or 0
# if there is nothing left to renew. If it raises ClientError or EtcdError, the renewal is retried.
# Any other exception propagates from `Renewal.run`.
Renew: TypeAlias = Callable[[str, float], Awaitable[float]]

# The warning for the first of a series of denials, with what is being renewed and the error
DENIED: Final = "the renewal of %s was denied, so it will expire unless access is restored: %s"

RENEWALS_PER_TTL: Final = 4
# How many of a client's locks watch their own key over HTTP/1.1. Each watch takes a connection, and
# a client that ran out of file descriptors could not renew any of them.
MAX_HOLDER_WATCHES: Final = 100
# Every endpoint is retried within this time, which leaves the rest of a second for the response.
_ROUND_SECONDS: Final = 0.6
# The timeout of an attempt. By default, members give up on a request after this time too.
_ATTEMPT_SECONDS: Final = 7.0
_MIN_INTERVAL_SECONDS: Final = 0.2
# How long a routine renewal may hang before it is retried, unless its TTL is too short for that
ELECTION_SECONDS: Final = 2.5
# Over HTTP/1.1, each attempt takes a connection, so only this many renewals are sent at once.
_MAX_MAIN_ATTEMPTS: Final = 100
# With more renewals in flight, none may be delayed, because others would soon queue behind them.
_MAX_DELAYED: Final = 50


class Renewal:
    """The time until a lease or key expires, as far as the client can be sure."""

    def __init__(self) -> None:
        # When the last successful request was sent. The server's TTL started no earlier than that.
        self._renewed_at = 0.0
        self._ttl_seconds = 0.0
        # When a renewal last succeeded only on a retry, or only after the next one was due
        self._recovered_at = -math.inf
        # Whether a member has responded that there is nothing left to renew
        self.is_gone = False
        self.origin = Origin()

    @property
    def expires_at(self) -> float:
        """The time of the expiry, on the monotonic clock."""
        return self._renewed_at + self._ttl_seconds

    @property
    def seconds_left(self) -> float:
        """The time until the expiry, or 0 after that and in a forked child. Thread-safe."""
        if self.origin.is_inherited:
            return 0
        return max(self.expires_at - time.monotonic(), 0)

    def start(self, asked_at: float, ttl_seconds: float) -> None:
        """Record a TTL that was granted to a request sent at `asked_at`, on the monotonic clock."""
        self._renewed_at, self._ttl_seconds = asked_at, ttl_seconds
        self.is_gone = not ttl_seconds

    def stop(self) -> None:
        """Count the TTL as expired from now on."""
        self._ttl_seconds = 0.0

    async def make_fresh(self, renewals: Renewals, renew: Renew) -> None:
        """Renew now if the first request took half of the TTL, as it can in a failover.

        This may revive an expired TTL, so call it only before anything relies on it.
        """
        if self.seconds_left < self._ttl_seconds / 2:
            with renewals.race(renew) as race:
                await asyncio.wait([race.winner], timeout=self._ttl_seconds)
            if race.winner.done():
                asked_at, ttl_seconds, _ = race.winner.result()
                self.start(asked_at, ttl_seconds)

    async def revive(self, renewals: Renewals, renew: Renew) -> None:
        """Renew a TTL that has expired here, however long it takes until a member responds."""
        with renewals.race(renew) as race:
            await asyncio.wait([race.winner])
        asked_at, ttl_seconds, _ = race.winner.result()
        self.start(asked_at, ttl_seconds)
        self._recovered_at = time.monotonic()

    async def run(
        self, renewals: Renewals, renew: Renew, renew_lazily: Renew | None = None
    ) -> None:
        """Renew periodically, and return once the TTL has expired here or on the server.

        `renew_lazily` sends a renewal that the member may delay, and is used if there is time.
        """
        while self.seconds_left:
            interval = self._interval()
            await asyncio.sleep(self._renewed_at + interval - time.monotonic())
            if not self.seconds_left:
                return
            is_routine = interval == self._ttl_seconds / RENEWALS_PER_TTL
            spare_seconds = self.seconds_left - max(self._ttl_seconds / 2, ELECTION_SECONDS)
            grace_seconds = min(spare_seconds, ELECTION_SECONDS) if is_routine else 0
            with renewals.race(renew, grace_seconds, renew_lazily) as race:
                await asyncio.wait([race.winner], timeout=self.seconds_left)
            # Ignore a response that is too late, because the program may have seen the expiry.
            if not race.winner.done() or not self.seconds_left:
                self.stop()
                return
            asked_at, ttl_seconds, is_retry = race.winner.result()
            # A slow renewal reports only the time that is left, but it never shortens a TTL.
            self.start(asked_at, ttl_seconds and max(ttl_seconds, self.expires_at - asked_at))
            if is_retry or time.monotonic() - asked_at > ttl_seconds / RENEWALS_PER_TTL:
                self._recovered_at = time.monotonic()

    def _interval(self) -> float:
        """Return the time between two renewals.

        After an outage, it starts short and doubles, so that the TTL is nearly whole if the
        connection fails again soon.
        """
        stable_seconds = max(self._renewed_at - self._recovered_at, _MIN_INTERVAL_SECONDS)
        return min(stable_seconds, self._ttl_seconds / RENEWALS_PER_TTL)


class _Race:
    """One renewal: its main attempt, and any retries beside it. The first response wins."""

    def __init__(self, renew: Renew, grace_seconds: float) -> None:
        self.renew = renew
        # When the winning attempt was sent, its TTL, and whether it was a retry
        self.winner: asyncio.Future[tuple[float, float, bool]]
        self.winner = asyncio.get_running_loop().create_future()
        self.main: asyncio.Task[None] | None = None
        # When the main attempt was sent; infinite while it waits for a connection
        self.main_sent_at = math.inf
        self.retries: set[asyncio.Task[None]] = set()
        self.tried_at = time.monotonic()
        self._grace_ends_at = self.tried_at + grace_seconds

    @property
    def needs_retry(self) -> bool:
        return time.monotonic() >= self._grace_ends_at or (
            self.main is not None and self.main.done()
        )

    async def attempt(self, renew: Renew, url: str, *, is_retry: bool) -> bool:
        """Send the renewal to an endpoint, and return whether this attempt has won."""
        asked_at = time.monotonic()
        try:
            ttl_seconds = await renew(url, _ATTEMPT_SECONDS)
        except ClientError, EtcdError:
            return False
        except Exception as error:
            if not self.winner.done():
                self.winner.set_exception(error)
            return False
        if self.winner.done():
            return False
        self.winner.set_result((asked_at, ttl_seconds, is_retry))
        return True


class Renewals:
    """A client's pending renewals.

    They take turns at retrying, so that an outage or a slow cluster causes the same few extra
    requests however many leases the client has. Once a retry succeeds, the others follow it.
    """

    def __init__(self, endpoints: Endpoints) -> None:
        self._endpoints = endpoints
        # An ordered set, starting with the renewal that is next to retry
        self._races: dict[_Race, None] = {}
        self._connections = asyncio.Semaphore(_MAX_MAIN_ATTEMPTS)
        self._timer: asyncio.TimerHandle | None = None

    @contextmanager
    def race(
        self, renew: Renew, grace_seconds: float = 0, renew_lazily: Renew | None = None
    ) -> Iterator[_Race]:
        """Attempt one renewal again and again while the block runs.

        The retries begin once the main attempt has failed, or has taken `grace_seconds`.
        """
        race, endpoints = _Race(renew, grace_seconds), self._endpoints
        has_time = grace_seconds > MAX_DELAY_SECONDS and len(self._races) < _MAX_DELAYED
        first = renew_lazily if renew_lazily is not None and has_time else renew
        race.main = asyncio.create_task(self._send_main(race, first, is_retry=False))
        self._races[race] = None
        if self._timer is None:
            self._plan_retry(endpoints.urls.index(endpoints.preferred) + 1)
        try:
            yield race
        finally:
            del self._races[race]
            for attempt in (race.main, *race.retries):
                attempt.cancel()
            if not self._races and self._timer is not None:
                self._timer.cancel()
                self._timer = None

    async def _send_main(self, race: _Race, renew: Renew, *, is_retry: bool) -> None:
        async with self._connections:
            race.main_sent_at = time.monotonic()
            await race.attempt(renew, self._endpoints.preferred, is_retry=is_retry)

    @property
    def _step_seconds(self) -> float:
        return _ROUND_SECONDS / len(self._endpoints.urls)

    def _plan_retry(self, position: int) -> None:
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(self._step_seconds, self._retry, position)

    def _retry(self, position: int) -> None:
        """Retry the renewal that has waited longest, at the endpoint with this position."""
        race = next((race for race in self._races if race.needs_retry), None)
        urls = self._endpoints.urls
        # With many leases, some renewal is always in flight, but none of them is overdue.
        if race is not None and time.monotonic() - race.tried_at >= self._step_seconds / 2:
            self._races[race] = self._races.pop(race)
            race.tried_at = time.monotonic()
            task = asyncio.create_task(self._send_retry(race, urls[position % len(urls)]))
            race.retries.add(task)
            task.add_done_callback(race.retries.discard)
            position += 1
        self._plan_retry(position)

    async def _send_retry(self, race: _Race, url: str) -> None:
        """Send a retry. If it wins, repeat the main attempts that failed or lag at `url`."""
        sent_at = time.monotonic()
        if not await race.attempt(race.renew, url, is_retry=True):
            return
        for other in [*self._races]:
            if other.main is not None and (other.main.done() or other.main_sent_at < sent_at):
                self._endpoints.prefer(url)
                if not other.winner.done():
                    other.main.cancel()
                    other.main_sent_at = math.inf
                    other.main = asyncio.create_task(
                        self._send_main(other, other.renew, is_retry=True)
                    )
