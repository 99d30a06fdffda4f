"""Records the `ClientLink` through which each lease was last granted or renewed."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, cast

from pyetcd.testing.taps import TappedCall, tap_stream
from pyetcd.v3.transport.call import Call, Methods, UnaryMethod

if TYPE_CHECKING:
    from pyetcd.testing.link import ClientLink


class LeaseHolders:
    """Maps leases to links. A cluster's members share one instance, because clients fail over."""

    def __init__(self) -> None:
        # Maps (member name, source port) to the link that opened the connection.
        self._connections: dict[tuple[str, str], ClientLink] = {}
        self._holders: dict[int, ClientLink] = {}

    @contextmanager
    def connection(self, member: str, port: int, link: "ClientLink") -> Iterator[None]:
        """Within the block, attribute the calls that `member` receives from `port` to `link`."""
        self._connections[member, str(port)] = link
        try:
            yield
        finally:
            self._connections.pop((member, str(port)), None)

    def connected(self) -> tuple[int, ...]:
        """Return the IDs of leases whose link is connected, possibly including revoked leases."""
        return tuple(lease for lease, link in self._holders.copy().items() if link.is_connected)

    def cut_off(self) -> list[int]:
        """Return the IDs of leases whose link is cut, possibly including revoked leases."""
        return [lease for lease, link in self._holders.copy().items() if link._state == "cut"]

    def clear(self) -> None:
        self._holders.clear()

    def wrap(self, member: str, methods: Methods) -> Methods:
        """Wrap a member's methods so that each grant or renewal records its link."""
        grant_lease = cast("UnaryMethod", methods["Lease.LeaseGrant"])

        def link_of(call: Call) -> "ClientLink | None":
            return self._connections.get((member, call.remote_address.rpartition(":")[2]))

        def grant(request: Any, call: Call) -> None:
            link = link_of(call)
            grant_lease(request, TappedCall(call, lambda granted: self._record(granted.ID, link)))

        def on_renewal(request: Any, call: Call) -> None:
            self._record(request.ID, link_of(call))

        return tap_stream(methods, "Lease.LeaseKeepAlive", on_renewal) | {"Lease.LeaseGrant": grant}

    def _record(self, lease: int, link: "ClientLink | None") -> None:
        if link is None:
            self._holders.pop(lease, None)
        else:
            self._holders[lease] = link
