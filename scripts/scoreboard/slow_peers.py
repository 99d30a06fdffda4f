"""A slow network link and a stalled S3 server, both on the loopback interface."""

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Final
from urllib.parse import urlsplit

_CHUNK_BYTES: Final = 1 << 16


def slow_link(url: str, bytes_per_second: float) -> str:
    """Return a URL that forwards one connection to `url`, and limits the rate of the responses."""
    listener = socket.create_server(("127.0.0.1", 0))

    def copy(source: socket.socket, sink: socket.socket, rate: float) -> None:
        with suppress(OSError):
            while data := source.recv(_CHUNK_BYTES):
                sink.sendall(data)
                time.sleep(len(data) / rate)

    def forward() -> None:
        with listener, listener.accept()[0] as client, socket.socket() as server:
            # Otherwise, the kernel would buffer several seconds of responses.
            server.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 * _CHUNK_BYTES)
            server.connect(("127.0.0.1", urlsplit(url).port))
            threading.Thread(target=copy, args=(client, server, float("inf")), daemon=True).start()
            copy(server, client, bytes_per_second)

    threading.Thread(target=forward, daemon=True).start()
    return f"http://127.0.0.1:{listener.getsockname()[1]}"


@contextmanager
def stalled_bucket(is_uploading: threading.Event) -> Iterator[str]:
    """Yield the URL of an empty S3 server that never confirms a part of a multipart upload."""
    is_over = threading.Event()

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def respond(self) -> None:
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            if "partNumber=" in self.path:
                is_uploading.set()
                is_over.wait()
                self.close_connection = True
                return
            body = b"" if self.command == "PUT" else b"<Result><UploadId>u</UploadId></Result>"
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def handle(self) -> None:
            with suppress(ConnectionError):
                super().handle()

        def log_message(self, *_: object) -> None:
            pass

    for method in ("GET", "PUT", "POST", "DELETE"):
        setattr(Handler, f"do_{method}", Handler.respond)
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            is_over.set()
            server.shutdown()
