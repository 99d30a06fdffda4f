"""A program that uses the cluster of a page while a reader changes the cluster.

    python -m tests.docs.program ENDPOINTS [DIRECTORY]

It writes keys, and watches them. With a directory, it has the certificates in it, and connects anew
for each write. It has a name and a password, which only matter if the cluster has users.

Ctrl-C ends it. Then its last line is "noticed nothing" if all writes have succeeded, and have
arrived at the watch.
"""

import faulthandler
import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from pyetcd.client import Client, ClientError, Event, tls_context

# How long to wait for the last events
WAIT_SECONDS = 20.0
PAUSE_SECONDS = 0.02


def watched(event: Event) -> str:
    """Return the key of an event."""
    return event.kv.key


def say(*words: str) -> None:
    """Print a line at once."""
    print(*words, flush=True)  # noqa: T201  (the test reads it)


def connect(endpoints: list[str], directory: str) -> Client:
    """Return a client, with the present certificates if there is a directory."""
    if not directory:
        return Client(endpoints, username="root", password="root-password")
    names = {"ca_file": "ca.pem", "cert_file": "client.pem", "key_file": "client-key.pem"}
    files = {flag: str(Path(directory) / name) for flag, name in names.items()}
    return Client(endpoints, tls=tls_context(**files))


@contextmanager
def watching(client: Client) -> Iterator[set[str]]:
    """Collect the keys of all events."""
    arrived: set[str] = set()
    with client.watch_prefix("program/") as events:

        def collect() -> None:
            with suppress(ClientError):  # the end of the client
                arrived.update(map(watched, events))

        threading.Thread(target=collect, daemon=True).start()
        yield arrived


def main(endpoints: str, directory: str = "") -> None:
    """Write until Ctrl-C, and report what has gone wrong."""
    # Not an Event, whose `set` deadlocks in a handler that has interrupted its `wait`
    interrupted = False

    def interrupt(*_: object) -> None:
        nonlocal interrupted
        interrupted = True
        faulthandler.dump_traceback_later(WAIT_SECONDS)  # If it hangs, the test shows where.

    signal.signal(signal.SIGINT, interrupt)
    urls = endpoints.split(",")
    problems: list[str] = []
    written: set[str] = set()
    with connect(urls, directory) as client, watching(client) as arrived:
        say("running")
        while not interrupted:
            time.sleep(PAUSE_SECONDS)
            key = f"program/{len(written) + len(problems)}"
            try:
                if directory:
                    # A reader may replace the directory between reading the certificate and key.
                    with connect(urls, str(Path(directory).resolve())) as new:
                        new.put(key, "v")
                else:
                    client.put(key, "v")
                written.add(key)
            except (ClientError, OSError) as error:
                problems.append(f"{key}: {error}")
        deadline = time.monotonic() + WAIT_SECONDS
        while not written <= arrived and time.monotonic() < deadline:
            time.sleep(PAUSE_SECONDS)
        if lost := sorted(written - arrived):
            problems.append(f"{len(lost)} events have not arrived, such as {lost[0]}")
    say("\n".join(problems) or "noticed nothing", f"in {len(written)} writes")


if __name__ == "__main__":
    main(*sys.argv[1:])
