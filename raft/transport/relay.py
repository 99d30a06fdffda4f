"""Opens tunnels for members that cannot reach each other directly.

Each tunnel has two connections of its own, so this member's heartbeats never queue behind relayed
data.
"""

from collections.abc import Callable, Mapping
from typing import Final

from raft.errors import name_server
from raft.transport.addresses import parse_url
from raft.transport.connection import Connection, open_connection
from raft.transport.dialing import step_timeout
from raft.transport.handshake import UNAVAILABLE, Hello, Refusal
from raft.transport.settings import Local
from raft.transport.splice import Splice

# A member needs one tunnel to a peer for messages and one for a snapshot. The rest are for their
# predecessors, which may still be closing.
MAX_TUNNELS_PER_PAIR: Final = 4


class Relay:
    """This member's service as a relay.

    Invariants:
      1. A tunnel leads from a current member to a URL at which this member reaches another one.
    """

    def __init__(
        self,
        local: Local,
        is_member: Callable[[int], bool],
        targets: Callable[[], Mapping[int, str]],
    ) -> None:
        """Create a relay. `targets` returns the URLs of the members that it can forward to."""
        self._local = local
        self._is_member = is_member
        self._targets = targets

    async def open(self, hello: Hello, connection: Connection) -> None:
        """Join `connection` to a new one to the member `hello.relay_to`, or raise Refusal."""
        local, url = self._local, self._check(hello)
        host, port, _ = parse_url(url)
        try:
            async with step_timeout(local.tuning.dial_seconds, url):
                onward = await open_connection(host, port, None, local.network)
        except OSError as error:
            raise Refusal(str(error), UNAVAILABLE) from None
        try:
            self._check(hello)  # Either end may have been removed in the meantime.
            members = hello.sender, hello.relay_to
            others = [splice for splice in local.splices if splice.members == members]
            if len(others) >= MAX_TUNNELS_PER_PAIR:
                max(reversed(others), key=lambda splice: splice.silent_ticks).abort()
            connection.write_answer(text=url)
            Splice(members, connection, onward, local.splices)
        finally:
            onward.close()

    def _check(self, hello: Hello) -> str:
        """Return the URL to which the tunnel leads. Raises Refusal if there may be none."""
        url = self._targets().get(hello.relay_to)
        if not self._is_member(hello.sender):
            raise Refusal(f"it does not know {name_server(hello.sender)} yet", UNAVAILABLE)
        if url is None:
            raise Refusal(f"it cannot reach {name_server(hello.relay_to)} either", UNAVAILABLE)
        return url
