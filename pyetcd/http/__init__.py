"""An HTTP server for asyncio. It knows nothing of etcd.

    def hello(request: Request) -> None:
        request.respond(200, TEXT_PLAIN, b"hello\\n")

    listener = Listener(Router([Route(b"/", {b"GET": hello})]), clock=time.time)
    await listener.start(bind_tcp("127.0.0.1", 0))

A handler is a plain function. It answers the request during its call or later, so there is no task
per request. `listener.py` accepts connections, `protocol.py` reads requests from one of them, and
`pipeline.py` starts these requests and sends the answers in their order. `request.py` is what
handlers see: begin there.

HTTP/2 shares the port: the first bytes of a connection decide. `http2.py` reads its frames, and
`streams.py` sends the answers. Applications derive a class from `Http2Stream`.

In both versions, `outbox.py` owns the life cycle of a streamed response, and `budget.py` limits the
memory that clients can hold. `uploads.py` lets large requests take turns.

`form.py` reads the fields of a request, and `long_form.py` those of megabytes in steps. `cors.py`
wraps a handler, and refuses writes of foreign web pages.
"""

from pyetcd.http.form import Fields, FormError, read_form
from pyetcd.http.listener import Listener, ListenError, bind_tcp, bind_unix, detect_lost_peer
from pyetcd.http.pipeline import SAFE_METHODS, Handler, Limits
from pyetcd.http.request import PROXY_HEADER, Request
from pyetcd.http.response import LAST_CHUNK, TEXT_PLAIN, StreamedResponse, chunk
from pyetcd.http.router import Route, Router, error, method_not_allowed, not_found, redirect

__all__ = [
    "Listener",
    "ListenError",
    "Limits",
    "bind_tcp",
    "bind_unix",
    "detect_lost_peer",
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
]
