"""Runs tests against an externally managed server."""

from typing import NoReturn
from unittest import SkipTest

from pyetcd.client import ClientError
from pyetcd.testing import gateway
from pyetcd.testing.other_process import OtherProcess


class Remote(OtherProcess):
    """The `pyetcd.testing.Server` backend for an existing server, which must start out empty."""

    name = "remote"
    log = ""

    def __init__(self, url: str) -> None:
        super().__init__(url.rstrip("/"))
        # Whether the server started out empty, in which case all of its keys belong to the tests.
        self._was_empty = False
        self._members: frozenset[str] = frozenset()

    def start(self) -> None:
        """Check that the server responds and is empty. Raises RuntimeError otherwise."""
        try:
            keys = gateway.count_keys(self.url)
            users = gateway.call(self.url, "auth/user/list").get("users", [])
            self.member_id, _ = gateway.member_and_leader(self.url)
        except (OSError, ValueError) as error:
            raise RuntimeError(f"{self.url} does not respond like etcd 3: {error}") from None
        if keys or users:
            found = f"{keys} keys" if keys else f"the users {', '.join(users)}"
            raise RuntimeError(
                f"{self.url} has {found}, which the tests would delete; use an empty server"
            )
        self._members = gateway.members(self.url)
        self._was_empty = True

    def stop(self) -> NoReturn:
        raise SkipTest(f"the test needs to control its server, but {self.url} is an external one")

    kill = pause = resume = erase = stop

    def close(self) -> None:
        """Delete what the tests have created, leaving the server empty again."""
        if self._was_empty:
            self.reset()

    def transfer_leadership(self, member_id: int) -> None:
        self.stop()

    def catch_up(self) -> None:
        if not gateway.has_published(self.url, self._password):
            raise RuntimeError(f"{self.url} is not responding, or some of its members are down")

    def reset(self) -> None:
        """Delete all keys, leases, users and added members. Revisions and watches are not reset.

        Raises RuntimeError if the server refuses.
        """
        try:
            gateway.delete_all(self.url, self._password, self._members)
        except (OSError, ValueError, ClientError) as error:
            raise RuntimeError(
                f"{self.url} still has keys or users of an earlier test, because it refused to"
                f" delete them: {error}"
            ) from error
        self._password = ""
