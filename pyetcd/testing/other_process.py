"""Test operations that only need etcd's API, and so work on any external server."""

import sys
from collections.abc import Callable
from typing import Final, NoReturn
from unittest import SkipTest

from pyetcd.client.errors import Refused
from pyetcd.testing import gateway
from pyetcd.testing.lease_holders import LeaseHolders
from pyetcd.testing.next_write import NextWrite
from pyetcd.testing.thread import sleep

# Extra time for `advance` to sleep, because etcd may take half a second to delete an expired lease
_EXPIRY_SECONDS: Final = 1.0


def _print_to_stderr(line: str) -> None:
    print(line, file=sys.stderr, flush=True)  # noqa: T201  (there is no log in a test)


class OtherProcess:
    """The base class of `Executable` and `Remote`."""

    # Tells the user why a test is waiting. The pytest plugin replaces it to bypass output capture.
    announce: Callable[[str], None] = staticmethod(_print_to_stderr)
    # The write fault injector, or None if the clients' requests cannot be intercepted
    next_write: NextWrite | None = None

    def __init__(self, url: str) -> None:
        self.url = url
        self.member_id = 0
        # Holds no leases. None need tracking, because clients renew them while `advance` sleeps.
        self.holders = LeaseHolders()
        # The root password, or "" if authentication is disabled
        self._password = ""

    @property
    def leader_id(self) -> int:
        try:
            self.member_id, leader = gateway.member_and_leader(self.url, self._password)
        except OSError, ValueError:
            return 0
        return leader

    def enable_auth(self, password: str) -> None:
        gateway.enable_auth(self.url, password)
        self._password = password

    def advance(self, seconds: float, *, keep_alive: bool) -> None:
        """Sleep in real time, because an external server's clock cannot be advanced.

        Clients keep renewing their leases during the sleep. Unless `keep_alive` is true, this
        method then revokes the leases that would have expired without those renewals.
        """
        leases = [] if keep_alive else self._expiring_leases(seconds)
        sleep_seconds = seconds + _EXPIRY_SECONDS
        self.announce(
            f"etcd: advance({seconds:g}) sleeps for {sleep_seconds:g} seconds, because the server"
            f" at {self.url} is another process"
        )
        sleep(sleep_seconds)
        with gateway.client_of(self.url, self._password) as client:
            for lease in leases:
                client.lease_revoke(lease)

    def _expiring_leases(self, seconds: float) -> list[int]:
        """Return the IDs of the leases that will expire within `seconds` unless renewed."""
        with gateway.client_of(self.url, self._password) as client:
            try:
                found = [client.lease_time_to_live(lease) for lease in client.lease_list()]
            except Refused as error:
                raise SkipTest(f"the server does not list its leases: {error}") from None
        return [lease.id for lease in found if lease and lease.remaining_seconds <= seconds]

    def membership(self) -> object:
        return None

    def watched(self) -> NoReturn:
        raise SkipTest("only in-process servers report which keys are watched")

    ever_watched = watched
