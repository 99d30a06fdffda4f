"""However a TLS connection fails, it is freed without the garbage collector.

OpenSSL's state is large but has few Python objects, so hundreds would pile up before a collection.
"""

import asyncio
import gc
import logging
import socket
import ssl
import struct
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from pyetcd.base.certificates.files import TlsFiles
from pyetcd.base.certificates.tls import Certificates
from pyetcd.http.tls_port import TlsPort
from pyetcd.testing.certificates import Authority
from tests.pyetcd.base.certificates.helpers import crl, server_of
from tests.raft.transport.conftest import Run, run
from tests.support.polling import until

__all__ = ["run"]

pytestmark = [pytest.mark.slow, pytest.mark.every_build]

Talk = Callable[[socket.socket, ssl.SSLContext], None]


def read_to_end(connection: socket.socket) -> None:
    while connection.recv(4096):
        pass


def secure(plain: socket.socket, context: ssl.SSLContext) -> ssl.SSLSocket:
    return context.wrap_socket(plain.dup(), server_hostname="127.0.0.1")


def send_hello(plain: socket.socket, context: ssl.SSLContext) -> None:
    outgoing = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), outgoing, False, "127.0.0.1").do_handshake()
    plain.sendall(outgoing.read())
    plain.recv(1)


def reset_on_close(plain: socket.socket) -> None:
    plain.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def leaves(plain: socket.socket, context: ssl.SSLContext) -> None:
    with secure(plain, context) as connection:
        connection.recv(1)


def stays(plain: socket.socket, context: ssl.SSLContext) -> None:
    with suppress(ssl.SSLError):
        leaves(plain, context)
    read_to_end(plain)


def insists(plain: socket.socket, context: ssl.SSLContext) -> None:
    with suppress(ssl.SSLError):
        leaves(plain, context)
    plain.sendall(b"\x17\x03\x03\x00\x20" + bytes(32))  # a record that cannot be decrypted
    read_to_end(plain)


def resets(plain: socket.socket, context: ssl.SSLContext) -> None:
    reset_on_close(plain)
    leaves(plain, context)


def speaks_http(plain: socket.socket, _: ssl.SSLContext) -> None:
    plain.sendall(b"GET / HTTP/1.1\r\n\r\n")
    read_to_end(plain)


def hangs_in_handshake(plain: socket.socket, context: ssl.SSLContext) -> None:
    send_hello(plain, context)
    read_to_end(plain)


def resets_in_handshake(plain: socket.socket, context: ssl.SSLContext) -> None:
    reset_on_close(plain)
    send_hello(plain, context)


class Greeter(asyncio.Protocol):
    def connection_made(self, transport) -> None:
        transport.write(b"x")


def server_ends() -> int:
    return sum(isinstance(thing, ssl.SSLObject) for thing in gc.get_objects())


@pytest.mark.parametrize("version", ["TLSv1_2", "TLSv1_3"])
@pytest.mark.parametrize(
    ("name", "talk"),
    [
        *[(name, leaves) for name in ("none", "untrusted", "revoked", "distrustful")],
        *[("untrusted", talk) for talk in (stays, insists, resets)],
        *[("valid", talk) for talk in (insists, resets, speaks_http)],
        *[("valid", talk) for talk in (hangs_in_handshake, resets_in_handshake)],
    ],
)
@pytest.mark.usefixtures("collector_off")
def test_failed_connection_is_freed(
    run: Run, tmp_path: Path, caplog: pytest.LogCaptureFixture, name: str, talk: Talk, version: str
) -> None:
    # A captured record would keep its exception alive.
    caplog.set_level(logging.WARNING)
    authority = Authority(tmp_path)
    issued = (Authority(tmp_path, "other") if name == "untrusted" else authority).issue(name)
    (tmp_path / "crl").write_bytes(crl(issued[0]) if name == "revoked" else crl())
    files = TlsFiles(
        *authority.issue("member"),
        trusted_ca_file=authority.path,
        client_cert_auth=True,
        crl_file=str(tmp_path / "crl"),
    )
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.maximum_version = ssl.TLSVersion[version]
    if name != "distrustful":
        client.load_verify_locations(authority.path)
    if name != "none":
        client.load_cert_chain(*issued)

    def connect(address: tuple[str, int]) -> None:
        with socket.create_connection(address, 30) as plain, suppress(OSError):
            talk(plain, client)

    async def scenario() -> None:
        certificates, bound = Certificates(files), socket.create_server(("127.0.0.1", 0))
        port = TlsPort(
            bound,
            Greeter,
            server_of(certificates),
            requires_tls=True,
            backlog=1,
            handshake_seconds=0.3 if talk in (stays, hangs_in_handshake) else 30,
            shutdown_seconds=30,
        )

        def is_freed() -> bool:
            certificates.connections.open.prune()  # as a member does every few seconds
            return server_ends() == 0

        try:
            await asyncio.to_thread(connect, bound.getsockname())
            await until(is_freed)
        finally:
            port.close()
            await port.wait_closed()

    run(scenario())
