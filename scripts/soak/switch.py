"""A network switch that can drop, delay, duplicate and reorder packets.

`python -m scripts.soak.switch NUMBER:DESCRIPTOR...` forwards packets between tun devices. Each node
has one, and its number is the last byte of its address. Each input line is a JSON table with a rule
for each direction of a link. The switch answers with a line when it uses the table.

Linux has netem for this purpose, but many kernels are built without it.
"""

import heapq
import json
import os
import random
import select
import struct
import sys
import time
from collections import defaultdict
from dataclasses import asdict, dataclass
from typing import Final

from scripts.soak.names import PEER_PORT

PACKET_BYTES: Final = 65_536

# The number of delayed packets. The switch drops more than that.
MAX_WAITING: Final = 20_000
# The size of the buffer of a slow link.
MAX_QUEUE_SECONDS: Final = 2.0
_TCP: Final = 6
_SYN, _RST, _ACK = 2, 4, 16


@dataclass(frozen=True, slots=True)
class Link:
    """The faults of one direction of a link."""

    # The share of lost packets.
    loss: float = 0.0
    # In milliseconds. `jitter` changes the order of packets.
    delay: float = 0.0
    jitter: float = 0.0
    # The shares of packets that arrive twice, and ten milliseconds late.
    duplicate: float = 0.0
    reorder: float = 0.0
    # Bytes per second; 0 for no limit.
    rate: int = 0
    # The share of TCP packets that reset their connection.
    reset: float = 0.0
    # Whether the faults concern only connections to the peer port.
    peer_port_only: bool = False
    # Whether that excludes the connections that the target has opened.
    inbound_only: bool = False


Table = dict[tuple[int, int], Link]
CLEAR: Final = Link()
CUT: Final = Link(loss=1.0)
# The source cannot connect to the target's peer port, although the target can connect to it.
FIREWALL: Final = Link(loss=1.0, peer_port_only=True, inbound_only=True)


def encode_table(table: Table) -> str:
    """Return a table as an input line of the switch."""
    return json.dumps([[*ends, asdict(link)] for ends, link in sorted(table.items())])


def decode_table(line: str) -> Table:
    """Return the table of an input line."""
    return {(source, target): Link(**fields) for source, target, fields in json.loads(line)}


class Switch:
    """Applies the rules to each packet, without I/O."""

    def __init__(self, rng: random.Random) -> None:
        self.table: Table = {}
        self.lost = 0
        self._random = rng
        # The time at which a slow link has transferred all packets so far.
        self._busy_until: defaultdict[tuple[int, int], float] = defaultdict(float)

    def take(self, packet: bytes, now: float) -> list[tuple[float, int, bytes]]:
        """Return the deliveries for a packet: time, node and bytes."""
        if packet[0] >> 4 != 4:
            return []  # IPv6 router solicitations of the kernel
        ends = source, target = packet[15], packet[19]
        link = self.table.get(ends, CLEAR)
        if link is CLEAR or (link.peer_port_only and not _is_peer_traffic(packet, link)):
            return [(now, target, packet)]
        draw = self._random.random
        if link.reset and draw() < link.reset and (ends_reset := _resets(packet)):
            return [(now, source, ends_reset[0]), (now, target, ends_reset[1])]
        if draw() < link.loss:
            self.lost += 1
            return []
        at = now
        if link.rate:
            begin = max(now, self._busy_until[ends])
            if begin - now > MAX_QUEUE_SECONDS:
                self.lost += 1
                return []
            at = self._busy_until[ends] = begin + len(packet) / link.rate
        if link.delay:
            at += max(0.0, link.delay + self._random.uniform(-link.jitter, link.jitter)) / 1000
        if draw() < link.reorder:
            at += 0.01
        deliveries = [(at, target, packet)]
        if draw() < link.duplicate:
            deliveries.append((at, target, packet))
        return deliveries


def _is_peer_traffic(packet: bytes, link: Link) -> bool:
    header = (packet[0] & 15) * 4
    if packet[9] != _TCP:
        return False
    source_port, target_port = struct.unpack_from(">HH", packet, header)
    return bool(target_port == PEER_PORT or (source_port == PEER_PORT and not link.inbound_only))


def _resets(packet: bytes) -> tuple[bytes, bytes] | None:
    """Return a reset for each end of the connection of a TCP packet."""
    header = (packet[0] & 15) * 4
    if packet[9] != _TCP:
        return None
    source_port, target_port, sequence, acknowledged = struct.unpack_from(">HHII", packet, header)
    flags = packet[header + 13]
    if flags & (_RST | _SYN) or not flags & _ACK:
        return None
    source, target = packet[12:16], packet[16:20]
    return (
        _reset(target, source, target_port, source_port, acknowledged),
        _reset(source, target, source_port, target_port, sequence),
    )


def _reset(
    source: bytes, target: bytes, source_port: int, target_port: int, sequence: int
) -> bytes:
    tcp = struct.pack(">HHIIBBHHH", source_port, target_port, sequence, 0, 5 << 4, _RST, 0, 0, 0)
    pseudo = source + target + struct.pack(">BBH", 0, _TCP, len(tcp))
    tcp = tcp[:16] + struct.pack(">H", _checksum(pseudo + tcp)) + tcp[18:]
    ip = struct.pack(">BBHHHBBH", 0x45, 0, 20 + len(tcp), 0, 0, 64, _TCP, 0) + source + target
    return ip[:10] + struct.pack(">H", _checksum(ip)) + ip[12:] + tcp


def _checksum(data: bytes) -> int:
    total: int = sum(struct.unpack(f">{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF


def main(devices: dict[int, int]) -> None:
    """Forward packets until the input ends."""
    switch = Switch(random.Random(1))
    nodes = {descriptor: number for number, descriptor in devices.items()}
    poll = select.poll()
    for descriptor in (sys.stdin.fileno(), *nodes):
        poll.register(descriptor, select.POLLIN)
    waiting: list[tuple[float, int, int, bytes]] = []
    count = 0
    while True:
        now = time.monotonic()
        while waiting and waiting[0][0] <= now:
            _, _, target, packet = heapq.heappop(waiting)
            _deliver(devices, target, packet)
        timeout = (waiting[0][0] - now) * 1000 if waiting else None
        for descriptor, _ in poll.poll(timeout):
            if descriptor not in nodes:
                line = sys.stdin.readline()
                if not line:
                    return
                switch.table = decode_table(line)
                print(switch.lost, flush=True)
                continue
            try:
                packet = os.read(descriptor, PACKET_BYTES)
            except BlockingIOError:
                continue
            now = time.monotonic()
            for at, target, delivered in switch.take(packet, now):
                if at <= now:
                    _deliver(devices, target, delivered)
                elif len(waiting) < MAX_WAITING:
                    count += 1
                    heapq.heappush(waiting, (at, count, target, delivered))


def _deliver(devices: dict[int, int], target: int, packet: bytes) -> None:
    if target in devices:
        try:
            os.write(devices[target], packet)
        except BlockingIOError:
            pass  # the queue is full, so the packet is lost


if __name__ == "__main__":
    main(
        {int(number): int(fd) for number, fd in (argument.split(":") for argument in sys.argv[1:])}
    )
