"""Writes keys and overwrites them until the quota is full. It runs in the image."""

import os
from itertools import count

from pyetcd.client import Client, Put, Refused

if __name__ == "__main__":
    with Client(timeout_seconds=60) as client:
        try:
            for batch in count():
                for _ in range(2):
                    client.txn([], [Put(f"{batch}/{key}", os.urandom(2000)) for key in range(100)])
        except Refused as error:
            print(error)  # noqa: T201
