"""Holds a lock and writes under it until standard input is closed, and then twice more.

It fails if it loses the lock or a write. Its argument is a file for the acknowledged keys.
"""

import itertools
import select
import sys
import time
import uuid

from pyetcd.client import Client, ClientError, Put


def main(path: str) -> None:
    prefix, acknowledged, times = f"app/writes/{uuid.uuid4()}/", [], [time.monotonic()]
    with Client.from_environment() as client, client.lock(f"{prefix}lock", ttl_seconds=20) as lock:
        print("locked", flush=True)  # noqa: T201
        # Only writes after the change prove that the client has kept its lock and its access.
        remaining = 2
        for number in itertools.count():
            key, is_over = f"{prefix}{number}", bool(select.select([sys.stdin], [], [], 0)[0])
            try:
                response = client.txn([lock.condition], [Put(key, "written")])
            except ClientError as error:  # The outcome of a write is unknown if its member stops.
                print(f"a write has failed: {error}")  # noqa: T201
            else:
                assert response.succeeded, "the lock is lost"
                acknowledged.append(key)
                times.append(time.monotonic())
                remaining -= is_over
            if not remaining:
                break
            time.sleep(0.3)
        found = {entry.key for entry in client.get_prefix(prefix).kvs}
        assert {*acknowledged, lock.key} <= found, "the lock or a write is missing"
    with open(path, "a") as file:
        print(*acknowledged, file=file)
    pause = max(after - before for before, after in itertools.pairwise(times))
    print(f"{len(acknowledged)} of {number + 1} writes; longest pause {pause:.1f} s")  # noqa: T201


if __name__ == "__main__":
    main(sys.argv[1])
