"""An HTTP server for asyncio. It knows nothing about etcd's APIs.

    def hello(request: Request) -> None:
        request.respond(200, TEXT_PLAIN, b"hello\\n")

    listener = Listener(Router([Route(b"/", {b"GET": hello})]), clock=time.time)
    await listener.start(bind("127.0.0.1", 0))

A handler is a plain function, not a coroutine, so no task is needed per request. It may respond
before it returns, or later. `listener.py` accepts connections, `protocol.py` reads requests from
each one, and `pipeline.py` starts those requests and sends the responses in order. Start with
`request.py`, which is the interface that handlers see.

HTTP/2 shares the port and is detected from a connection's first bytes. `http2.py` reads its frames,
and `streams.py` sends the responses. Applications can subclass `Http2Stream`.

For both versions, `outbox.py` owns the life cycle of a streamed response, `budget.py` limits the
memory that clients can hold, `uploads.py` queues large requests, and `lingering.py` closes
connections without losing output. `tls_port.py` accepts TLS connections, and `tls_transport.py`
encrypts them.

`form.py` parses the fields of a request, and `long_form.py` does so incrementally for large bodies.
`cors.py` wraps a handler to reject cross-origin writes, and `client_libraries.py` recognizes
the clients that need special treatment.

This server dominates pyetcd's performance, so unlike aiohttp and uvicorn, it creates no task,
future or timer per request. It does not use httptools, which rejects methods and UTF-8 that Go
accepts, and whose callbacks take as long as our whole parser.
"""

from pyetcd.http.form import Fields, FormError, read_form
from pyetcd.http.listener import Listener, ListenError, bind
from pyetcd.http.pipeline import SAFE_METHODS, Handler, Limits
from pyetcd.http.request import PROXY_HEADER, Request
from pyetcd.http.response import JSON_HEAD, LAST_CHUNK, TEXT_PLAIN, StreamedResponse, chunk
from pyetcd.http.router import Route, Router, error, method_not_allowed, not_found, redirect

__all__ = [
    "Listener",
    "ListenError",
    "Limits",
    "bind",
    "Handler",
    "SAFE_METHODS",
    "Request",
    "PROXY_HEADER",
    "Fields",
    "FormError",
    "read_form",
    "StreamedResponse",
    "chunk",
    "Route",
    "Router",
    "error",
    "method_not_allowed",
    "not_found",
    "redirect",
    "LAST_CHUNK",
    "TEXT_PLAIN",
    "JSON_HEAD",
]
