"""Ports, a clock and a partitionable network for in-process members."""

import socket
from collections.abc import Iterable
from random import SystemRandom
from typing import Final

from pyetcd.base.system import real_time as time
from raft import Envelope, Transport
from raft.transport.addresses import address_text

# A private generator, so that picking ports does not disturb tests that seed the `random` module.
_random: Final = SystemRandom()
# How many random ports to try. If this many fail, the cause is something other than a collision.
_ATTEMPTS: Final = 100
# Browsers and `fetch` refuse to connect to some ports, of which the highest is 10080.
_FIRST_PORT: Final = 10_081


def loopback() -> str:
    """Return "127.0.0.1", or "::1" on a machine that has only IPv6."""
    try:
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
    except OSError:
        return "::1"
    return "127.0.0.1"


class Port:
    """A free local port that no other `Port` can take, even while no server is bound to it.

    Binding a UDP socket to the port reserves it, even across processes. The number is below the
    ephemeral range, so the OS never assigns it to an outgoing connection or a bind to port 0.
    """

    def __init__(self) -> None:
        host = loopback()
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        for attempt in range(_ATTEMPTS):
            self.number: int = _random.randrange(_FIRST_PORT, 32_768)
            self.address = address_text(host, self.number)
            self._reservation = socket.socket(family, socket.SOCK_DGRAM)
            try:
                self._reservation.bind((host, self.number))
                with socket.socket(family) as probe:
                    probe.bind((host, self.number))
                return
            except OSError:
                self.close()
                if attempt == _ATTEMPTS - 1:
                    raise

    def close(self) -> None:
        self._reservation.close()


def client_flags(port: Port, flags: Iterable[str]) -> tuple[str, list[str]]:
    """Return the client URL, and a copy of `flags` that makes the server use that URL.

    If `flags` specify no URL, one is built from `port`, using https if a certificate is configured.
    """
    flags = list(flags)
    scheme = "https" if _value_of("cert-file", flags) else "http"
    urls = _value_of("listen-client-urls", flags) or f"{scheme}://{port.address}"
    own = [f"--listen-client-urls={urls}", f"--advertise-client-urls={urls}"]
    return urls.partition(",")[0], own + flags


def _value_of(name: str, flags: list[str]) -> str:
    """Return the value of `--name=value` or `--name value`, or "" if the flag is absent."""
    found = ""
    for flag, following in zip(flags, [*flags[1:], ""], strict=False):
        word, equals, value = flag.lstrip("-").partition("=")
        if flag.startswith("-") and word == name:
            found = value if equals else following
    return found


class Clock:
    """A monotonic clock in nanoseconds, which tests can advance."""

    def __init__(self) -> None:
        self.ahead = 0

    def __call__(self) -> int:
        return time.monotonic_ns() + self.ahead


def wall_clock() -> int:
    """Return Unix time in nanoseconds, clamped to 63 bits in case a test has faked the date."""
    return min(max(time.time_ns(), 0), 2**63 - 1)


class Network:
    """Tracks which members can reach each other, by member ID."""

    def __init__(self) -> None:
        # Maps each member to its partition. Messages between partitions are dropped.
        self._groups: dict[int, int] = {}

    def partition(self, groups: Iterable[Iterable[int]]) -> None:
        """Drop all messages between different groups. Unlisted members form one more group."""
        self._groups = {
            member: number for number, group in enumerate(groups, start=1) for member in group
        }

    def connects(self, member: int, other: int) -> bool:
        return self._groups.get(member) == self._groups.get(other)

    def wrap(self, transport: Transport) -> Transport:
        """Wrap a transport so that it drops messages across partitions."""
        return _LossyTransport(self, transport)


class _LossyTransport:
    def __init__(self, network: Network, transport: Transport) -> None:
        self._network = network
        self._transport = transport

    def send(self, envelopes: list[Envelope]) -> None:
        connects = self._network.connects
        self._transport.send(
            [envelope for envelope in envelopes if connects(envelope.sender, envelope.recipient)]
        )
