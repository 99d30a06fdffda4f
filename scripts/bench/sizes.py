"""Measures what keys, watches and leases cost a member, for the table in docs/reference/limits.md.

Each row has a new member. Its memory is that of the process.
"""

import argparse
import itertools
import math
import ssl
from collections.abc import Callable, Iterable
from typing import Final

from pyetcd.protocol.messages.lease import LeaseGrantRequest
from pyetcd.protocol.messages.rpc import PutRequest, WatchCreateRequest
from scripts.bench import v3
from scripts.bench.http2 import Calls, Watches, framed, headers
from scripts.bench.load import close, run, run_part
from scripts.bench.members import address, disk_bytes, memory_bytes, running_cluster
from scripts.bench.options import parse
from scripts.harness.processes import COMMAND, Member

SIZES: Final = (10_000, 100_000, 1_000_000)
# The default --quota-connection-bytes allows one connection about this many.
MAX_WATCHES: Final = 250_000
STREAMS: Final = 64
VALUE: Final = b"v" * 256
GRANT: Final = "/etcdserverpb.Lease/LeaseGrant"


def call(
    member: Member, path: str, requests: Iterable[bytes], tls: ssl.SSLContext | None = None
) -> None:
    """Send all these requests."""
    client = Calls(address(member), headers(path), iter(requests), STREAMS, tls=tls)
    run([client], math.inf)


def keys(member: Member, size: int) -> None:
    """Write keys of 32 bytes with values of 256 bytes."""
    call(member, v3.PUT, (framed(PutRequest(b"%032d" % number, VALUE)) for number in range(size)))


def leases(member: Member, size: int) -> None:
    """Grant leases without keys."""
    call(member, GRANT, (framed(LeaseGrantRequest(3600, number + 1)) for number in range(size)))


def watches(member: Member, size: int) -> None:
    """Watch one key many times, on one connection."""
    open_watches.append(Watches(address(member), WatchCreateRequest(b"watched key"), size))
    run_part(open_watches[-1:])


# They end with their connection.
open_watches: list[Watches] = []

PARTS: Final[dict[str, Callable[[Member, int], None]]] = {
    "keys": keys,
    "leases": leases,
    "watches": watches,
}


def main() -> None:
    """Print a row for each size of each part."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sizes", type=int, nargs="+", default=SIZES)
    parser.add_argument("--only", choices=PARTS, help="measure only these")
    options = parse(parser)
    parts = [options.only] if options.only else PARTS
    print("| | memory | disk |")
    print("|---|---:|---:|")
    for part, size in itertools.product(parts, options.sizes):
        if part == "watches" and size > MAX_WATCHES:
            continue
        with running_cluster([*COMMAND]) as cluster:
            [member] = cluster.members
            PARTS[part](member, size)
            memory, disk = memory_bytes(member) / 1e6, disk_bytes(member) / 1e6
            close(open_watches)
            open_watches.clear()
            print(f"| {size:,} {part} | {memory:,.0f} MB | {disk:,.0f} MB |", flush=True)


if __name__ == "__main__":
    main()
