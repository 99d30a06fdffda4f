"""A TCP load balancer in front of the members, which behaves like a Kubernetes Service.

New connections go in turn to the members that pass `/readyz`, or to all if none does. An open
connection stays with its member whatever happens to it, and TLS ends at the member. The balancer
is a process of its own, so that a busy or blocked client does not delay it.
"""

import argparse
import asyncio
import http.client
import itertools
import os
import ssl
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from scripts.harness.credentials import Credentials
from scripts.harness.processes import IMPORT_PATH, NO_ANSWER

PROBE_INTERVAL_SECONDS: Final = 1.0
PROBE_SECONDS: Final = 2.0
CONNECT_SECONDS: Final = 1.0


@contextmanager
def running_balancer(port: int, urls: Sequence[str], credentials: Credentials) -> Iterator[None]:
    """Forward a port of 127.0.0.1 to the members at `urls`, which are probed with `credentials`."""
    with subprocess.Popen(
        [sys.executable, "-m", __name__, str(port), str(credentials.folder), *urls],
        env=os.environ | {"PYTHONPATH": IMPORT_PATH},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        # So that Ctrl-C interrupts only the caller
        start_new_session=True,
    ) as process:
        try:
            assert process.stdout is not None, "no pipe"
            assert process.stdout.readline(), f"the balancer cannot listen on port {port}"
            yield
        finally:
            process.kill()


class Balancer:
    def __init__(self, urls: Sequence[str], tls: ssl.SSLContext) -> None:
        self._is_ready = dict.fromkeys(urls, True)
        self._tls = tls
        self._connections = itertools.count()

    async def probe(self, url: str) -> None:
        """Keep track of whether a member is ready, until cancelled."""
        address = urlsplit(url).netloc
        connection = http.client.HTTPSConnection(address, timeout=PROBE_SECONDS, context=self._tls)
        while True:
            self._is_ready[url] = await asyncio.to_thread(_is_ready, connection)
            await asyncio.sleep(PROBE_INTERVAL_SECONDS)

    async def forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Connect a client to the next member that accepts it, until either of them closes."""
        urls = [url for url, is_ready in self._is_ready.items() if is_ready] or [*self._is_ready]
        first = next(self._connections) % len(urls)
        with closing(writer):
            for url in map(urlsplit, urls[first:] + urls[:first]):
                try:
                    async with asyncio.timeout(CONNECT_SECONDS):
                        source, sink = await asyncio.open_connection(url.hostname, url.port)
                except OSError:
                    continue
                await asyncio.gather(copy(reader, sink), copy(source, writer))
                return


def _is_ready(connection: http.client.HTTPConnection) -> bool:
    try:
        connection.request("GET", "/readyz")
        response = connection.getresponse()
        response.read()
    except NO_ANSWER:
        # The next request connects again.
        connection.close()
        return False
    return response.status == http.client.OK


async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
    """Forward one direction of a connection, and close `sink` at its end."""
    with closing(sink), suppress(OSError):
        while data := await source.read(1 << 16):
            sink.write(data)
            await sink.drain()


async def main() -> None:
    """Print a line once the port is open, and run until the input is closed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("port", type=int, help="the port to listen on")
    parser.add_argument("folder", type=Path, help="a client folder of pyetcd init")
    parser.add_argument("urls", nargs="+", help="the client URLs of the members")
    arguments = parser.parse_args()
    balancer = Balancer(arguments.urls, Credentials(arguments.folder).tls)
    server = await asyncio.start_server(balancer.forward, "127.0.0.1", arguments.port)
    probes = asyncio.gather(*map(balancer.probe, arguments.urls))
    print("listening", flush=True)
    await asyncio.to_thread(sys.stdin.read)
    probes.cancel()
    server.close()


if __name__ == "__main__":
    asyncio.run(main())
