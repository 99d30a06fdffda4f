"""Holds a lock and writes until standard input is closed. Fails if it loses the lock or a write."""

import itertools
import select
import sys
import time
import uuid
from contextlib import suppress

from pyetcd.client import ClientError
from pyetcd.client.v3 import Client


def main() -> None:
    prefix, acknowledged, times = f"writer/{uuid.uuid4()}/", set(), [time.monotonic()]
    with Client.from_environment() as client, client.lock(f"{prefix}lock", ttl_seconds=20) as lock:
        print("locked", flush=True)  # noqa: T201
        for number in itertools.count():
            with suppress(ClientError):  # The outcome of a write is unknown if its member stops.
                client.put(f"{prefix}{number}", "written")
                acknowledged.add(f"{prefix}{number}")
                times.append(time.monotonic())
            if select.select([sys.stdin], [], [], 0.3)[0]:
                break
        found = {entry.key for entry in client.get_prefix(prefix).kvs}
        assert acknowledged
        assert acknowledged | {lock.key} <= found, "the lock or a write is missing"
    pause = max(after - before for before, after in itertools.pairwise(times))
    print(f"{len(acknowledged)} of {number + 1} writes; longest pause {pause:.1f} s")  # noqa: T201


if __name__ == "__main__":
    main()
