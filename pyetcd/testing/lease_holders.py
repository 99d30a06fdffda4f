"""Records the `ClientLink` through which each lease is kept alive."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Literal, cast

from pyetcd.client.v3.lease import is_id_of_kept_lease
from pyetcd.testing.taps import InterceptedCall, tap_stream
from pyetcd.v3.transport.call import Call, Methods, UnaryMethod


@dataclass
class LinkStatus:
    """The current state of a `ClientLink`."""

    state: Literal["connected", "cut", "crashed", "closed"] = "connected"


class LeaseHolders:
    """Maps leases to links. A cluster's members share one instance, because clients fail over."""

    def __init__(self) -> None:
        # Maps (member name, source port) to the link that opened the connection.
        self._connections: dict[tuple[str, str], LinkStatus] = {}
        self._holders: dict[int, LinkStatus] = {}

    @contextmanager
    def connection(self, member: str, port: int, link: LinkStatus) -> Iterator[None]:
        """Within the block, attribute the calls that `member` receives from `port` to `link`."""
        self._connections[member, str(port)] = link
        try:
            yield
        finally:
            self._connections.pop((member, str(port)), None)

    def connected(self) -> tuple[int, ...]:
        """Return the IDs of leases whose link is connected, possibly including revoked leases."""
        return tuple(self._leases("connected"))

    def cut_off(self) -> list[int]:
        """Return the IDs of leases whose link is cut, possibly including revoked leases."""
        return self._leases("cut")

    def _leases(self, state: str) -> list[int]:
        return [lease for lease, link in self._holders.copy().items() if link.state == state]

    def clear(self) -> None:
        self._holders.clear()

    def wrap(self, member: str, methods: Methods) -> Methods:
        """Wrap a member's methods to record the link of each renewal, or of a promise to renew."""
        grant_lease = cast("UnaryMethod", methods["Lease.LeaseGrant"])

        def link_of(call: Call) -> LinkStatus | None:
            return self._connections.get((member, call.remote_address.rpartition(":")[2]))

        def grant(request: Any, call: Call) -> None:
            link = link_of(call) if is_id_of_kept_lease(request.ID) else None

            def answer(granted: Any) -> None:
                self._record(granted.ID, link)
                call.answer(granted)

            grant_lease(request, InterceptedCall(call, answer))

        def on_renewal(request: Any, call: Call) -> None:
            self._record(request.ID, link_of(call))

        return tap_stream(methods, "Lease.LeaseKeepAlive", on_renewal) | {"Lease.LeaseGrant": grant}

    def _record(self, lease: int, link: LinkStatus | None) -> None:
        if link is None:
            self._holders.pop(lease, None)
        else:
            self._holders[lease] = link
