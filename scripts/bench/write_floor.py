"""Measures the least time that one client's Put can take: a round trip and a durable write.

A second process receives each request over loopback TCP, appends it to a file in the same way as
the log does, and replies. It uses neither an event loop nor a parser.
"""

import argparse
import multiprocessing
import socket
import statistics
import tempfile
import time
from pathlib import Path
from typing import Final

from raft.storage.filesystem import DiskFiles
from scripts.bench.options import positive

# About the size of the log record for a Put of 256 bytes
REQUEST: Final = b"x" * 360
REPLY: Final = b"k"
ROUNDS: Final = 5


def serve(connection: socket.socket, path: Path, requests: int) -> None:
    """Make each request durable in a new file at `path`, and then acknowledge it."""
    files = DiskFiles()
    descriptor = files.create(path)
    files.allocate(descriptor, requests * len(REQUEST))
    files.flush(descriptor)
    for number in range(requests):
        request = connection.recv(len(REQUEST), socket.MSG_WAITALL)
        files.write_durably(descriptor, request, number * len(REQUEST))
        connection.sendall(REPLY)
    files.close(descriptor)


def measure(path: Path, requests: int) -> float:
    """Return the mean seconds per request, not counting a first one that waits for the server."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client = socket.create_connection(listener.getsockname())
        with listener.accept()[0] as connection:
            server = multiprocessing.get_context("spawn").Process(
                target=serve, args=(connection, path, requests + 1)
            )
            server.start()
    with client:
        _exchange(client)
        began = time.perf_counter()
        for _ in range(requests):
            _exchange(client)
        seconds = time.perf_counter() - began
    server.join()
    return seconds / requests


def _exchange(client: socket.socket) -> None:
    client.sendall(REQUEST)
    if client.recv(len(REPLY)) != REPLY:
        raise ConnectionError("the server process has failed")


def main() -> None:
    """Print the median of several rounds."""
    parser = argparse.ArgumentParser(
        prog="python -m scripts.bench.write_floor", description=__doc__
    )
    parser.add_argument("--requests", type=positive, default=5000, help="per round")
    requests = parser.parse_args().requests
    with tempfile.TemporaryDirectory() as directory:
        seconds = statistics.median(
            measure(Path(directory, f"{number}.log"), requests) for number in range(ROUNDS)
        )
    print(f"round trip with a durable write: {seconds * 1e6:,.0f} µs, or {1 / seconds:,.0f}/s")


if __name__ == "__main__":
    main()
