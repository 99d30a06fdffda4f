"""A broken link between two members on real sockets."""

from raft.transport import Tcp
from tests.raft.transport.members import Member


class Firewall(Tcp):
    """Refuses the connections to one member."""

    def __init__(self, blocked: Member) -> None:
        self._blocked = blocked

    async def connect(self, make_protocol, host, port, *, tls):
        if port == self._blocked.port:
            raise ConnectionRefusedError
        return await super().connect(make_protocol, host, port, tls=tls)


def connect_around_firewall(a: Member, b: Member, c: Member) -> None:
    a.transport._local.network = Firewall(c)
    a.add(b, c)
    b.add(a, c)
    c.add(a, b)
