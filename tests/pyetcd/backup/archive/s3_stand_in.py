"""A stand-in for S3, whose responses a test can disturb."""

import re
import threading
from collections.abc import Callable
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ssl import SSLContext
from typing import NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit

_SESSION = (
    b"<CreateSessionResult><Credentials><SessionToken>t</SessionToken><AccessKeyId>k</AccessKeyId>"
    b"<SecretAccessKey>s</SecretAccessKey><Expiration>2999-01-01T00:00:00Z</Expiration>"
    b"</Credentials></CreateSessionResult>"
)


class Response(NamedTuple):
    # 0 closes the connection without a response.
    status: int
    body: bytes = b""
    etag: str = ""
    # How many bytes of the body are sent before the connection closes or stalls; None for all
    cut_at: int | None = None
    stalls: bool = False


class Request(NamedTuple):
    # Empty for a listing
    key: str
    query: dict[str, str]
    headers: dict[str, str]
    method: str = "GET"


def error(status: int, code: str) -> Response:
    return Response(status, f"<Error><Code>{code}</Code><Message>no</Message></Error>".encode())


class StandIn(ThreadingHTTPServer):
    """Serves `objects` under any bucket name, and restricts listings in directory buckets."""

    def __init__(self, tls: SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.objects: dict[str, bytes] = {}
        self.requests: list[Request] = []
        self.ignored_headers: set[str] = set()
        # Returns the response to send instead of the correct one.
        self.disturb: Callable[[Request, Response], Response] = lambda _, response: response
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()

    def get(self, request: Request) -> Response:
        if (body := self.objects.get(request.key)) is None:
            return error(404, "NoSuchKey")
        etag = f'"{sha256(body).hexdigest()}"'
        headers = dict(request.headers)
        for name in self.ignored_headers:
            headers.pop(name, None)
        if headers.get("If-Match", etag) != etag:
            return error(412, "PreconditionFailed")
        if span := re.fullmatch(r"bytes=(\d+)-(\d*)", headers.get("Range", "")):
            part = body[int(span[1]) : int(span[2] or len(body)) + 1]
            return Response(206, part, etag) if part else error(416, "InvalidRange")
        return Response(200, body, etag)

    def list_objects(self, query: dict[str, str], *, is_directory_bucket: bool) -> Response:
        prefix = query.get("prefix", "")
        if is_directory_bucket and ("start-after" in query or prefix[-1:] not in ("", "/")):
            return error(400, "InvalidRequest")
        objects = self.objects.copy()
        names = {
            prefix + "".join(key.removeprefix(prefix).partition("/")[:2])
            for key in objects
            if key.startswith(prefix) and key > query.get("start-after", "")
        }
        first = int(query.get("continuation-token", 0))
        end = first + int(query["max-keys"])
        items = [
            f"<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"
            if name.endswith("/")
            else f"<Contents><Key>{name}</Key><Size>{len(objects[name])}</Size></Contents>"
            for name in sorted(names, reverse=is_directory_bucket)[first:end]
        ]
        if end < len(names):
            items += "<IsTruncated>true</IsTruncated>"
            items += f"<NextContinuationToken>{end}</NextContinuationToken>"
        return Response(200, f"<ListBucketResult>{''.join(items)}</ListBucketResult>".encode())


class _Handler(BaseHTTPRequestHandler):
    server: StandIn
    # Needed for `Expect: 100-continue`
    protocol_version = "HTTP/1.1"

    def log_message(self, *_: object) -> None: ...

    def respond(self) -> None:
        self.close_connection = True
        url, store = urlsplit(self.path), self.server
        bucket, _, key = unquote(url.path[1:]).partition("/")
        request = Request(key, dict(parse_qsl(url.query)), dict(self.headers), self.command)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        store.requests.append(request)
        if self.command != "GET":
            response = Response(200)
        elif url.query == "session":
            response = Response(200, _SESSION)
        elif key:
            response = store.get(request)
        else:
            response = store.list_objects(request.query, is_directory_bucket="--x-s3" in bucket)
        response = store.disturb(request, response)
        if response.status == 200 and self.command == "PUT":
            store.objects[key] = body
        elif response.status == 200 and self.command == "DELETE":
            store.objects.pop(key, None)
        if not response.status:
            return
        self.send_response(response.status)
        self.send_header("Content-Length", str(len(response.body)))
        self.send_header("Connection", "close")
        if response.etag:
            self.send_header("ETag", response.etag)
        self.end_headers()
        try:
            self.wfile.write(response.body[: response.cut_at])
            if response.stalls:
                self.rfile.read()
        except ConnectionError:
            pass  # The client has discarded the response.

    do_GET = do_PUT = do_DELETE = respond  # noqa: N815
