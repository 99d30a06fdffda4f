"""The TLS connections that a proxy opens to members."""

import asyncio
import ssl
from contextlib import closing
from pathlib import Path

import pytest

from pyetcd.http.tls_transport import TlsBuffers
from pyetcd.proxy.tunnels import open_tls_stream
from pyetcd.testing.certificates import Authority
from raft.transport.open_tls import TrackedTls


@pytest.mark.asyncio
async def test_member_is_verified_and_its_connection_can_be_closed_later(tmp_path: Path) -> None:
    opened: list[asyncio.Transport] = []

    class Tracked(TrackedTls):
        def on_open(self, transport: asyncio.Transport) -> None:
            opened.append(transport)

    async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            writer.write(b"hello")

    authority, buffers = Authority(tmp_path), TlsBuffers()
    member = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    member.load_cert_chain(*authority.issue("member"))
    trusting = ssl.create_default_context(cafile=authority.path)
    trusting.sslobject_class = Tracked
    async with await asyncio.start_server(greet, "127.0.0.1", 0, ssl=member) as server:
        port = server.sockets[0].getsockname()[1]
        with pytest.raises(ssl.SSLCertVerificationError):
            await open_tls_stream("127.0.0.1", port, ssl.create_default_context(), buffers)
        reader, writer = await open_tls_stream("127.0.0.1", port, trusting, buffers)
        assert await reader.read() == b"hello"
        await writer.wait_closed()
    assert opened == [writer.transport]
