"""Connections share their TLS buffers, but never each other's data or failures."""

import asyncio
import ssl
import weakref
from contextlib import suppress
from random import Random
from typing import Any, NamedTuple

import pytest

from pyetcd.http.tls_transport import TlsBuffers, TlsTransport
from pyetcd.testing.certificates import Authority
from tests.support.virtual_time import virtual

SHUTDOWN_SECONDS = 2


class Port(NamedTuple):
    server: ssl.SSLContext
    client: ssl.SSLContext
    buffers: TlsBuffers


@pytest.fixture(scope="module", params=["TLSv1_2", "TLSv1_3"])
def port(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Port:
    authority = Authority(tmp_path_factory.mktemp("tls"))
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(*authority.issue("server"))
    server.maximum_version = ssl.TLSVersion[request.param]
    return Port(server, ssl.create_default_context(cafile=authority.path), TlsBuffers())


class Application(asyncio.Protocol):
    def __init__(self) -> None:
        self.received = b""
        self.events: list[object] = []

    def data_received(self, data: bytes) -> None:
        self.received += data

    def eof_received(self) -> None:
        self.events.append("eof")

    def connection_lost(self, exc: Exception | None) -> None:
        self.events.append(exc or "lost")

    def pause_writing(self) -> None:
        self.events.append("pause")

    def resume_writing(self) -> None:
        self.events.append("resume")


class Client:
    """A TLS client in memory, which is also the plain transport of the server's side."""

    def __init__(self, port: Port) -> None:
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = port.client.wrap_bio(self._incoming, self._outgoing, False, "127.0.0.1")
        self.application = Application()
        self.end = ""
        self.is_paused = False
        self.server = TlsTransport(port.server, port.buffers, shutdown_seconds=SHUTDOWN_SECONDS)
        self.server.connection_made(self)

    def next_handshake_bytes(self, count: int) -> bytes:
        with suppress(ssl.SSLWantReadError):
            self.tls.do_handshake()
        return self._outgoing.read(count)

    def shake_hands(self) -> None:
        """Finish the client's part. In TLS 1.3, its last message then remains to be sent."""
        while True:
            with suppress(ssl.SSLWantReadError):
                return self.tls.do_handshake()
            self.server.data_received(self._outgoing.read())

    async def connect(self) -> Client:
        self.shake_hands()
        self.server.data_received(self._outgoing.read())
        await self.server.handshake()
        self.server.start(self.application)
        return self

    def encrypt(self, data: bytes) -> bytes:
        self.tls.write(data)
        return self._outgoing.read()

    def close_notify(self) -> bytes:
        with suppress(ssl.SSLWantReadError):
            self.tls.unwrap()
        return self._outgoing.read()

    def read(self) -> bytes:
        """Return what the server has sent, followed by "<end>" if it has closed."""
        pieces = []
        with suppress(ssl.SSLWantReadError):
            with suppress(ssl.SSLZeroReturnError):
                while piece := self.tls.read(1 << 16):
                    pieces.append(piece)
            pieces.append(b"<end>")
        return b"".join(pieces)

    def write(self, data: bytes) -> None:
        self._incoming.write(data)

    def pause_reading(self) -> None:
        self.is_paused = True

    def resume_reading(self) -> None:
        self.is_paused = False

    def get_write_buffer_size(self) -> int:
        return self._incoming.pending

    def is_closing(self) -> bool:
        return bool(self.end)

    def close(self, how: str = "closed") -> None:
        if not self.end:
            self.end = how
            asyncio.get_running_loop().call_soon(self.server.connection_lost, None)

    def abort(self) -> None:
        self.close("aborted")

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return default


@virtual
async def test_interleaved_fragments_reach_the_right_connections(port: Port) -> None:
    random = Random(1)
    clients = [await Client(port).connect() for _ in range(3)]
    messages = {client: random.randbytes(50_000) for client in clients}
    unsent = {client: client.encrypt(message) for client, message in messages.items()}
    while waiting := [client for client in clients if unsent[client]]:
        client, size = random.choice(waiting), random.choice([1, 3, 700, 20_000])
        client.server.data_received(unsent[client][:size])
        unsent[client] = unsent[client][size:]
        client.server.write(b"%d" % clients.index(client))
    for number, client in enumerate(clients):
        assert client.application.received == messages[client]
        assert set(client.read()) == set(b"%d" % number)


@virtual
async def test_interleaved_handshakes_succeed_beside_an_open_connection(port: Port) -> None:
    bystander, clients = await Client(port).connect(), [Client(port) for _ in range(3)]
    for _ in range(100):
        for size, client in enumerate(clients, 50):
            client.server.data_received(client.next_handshake_bytes(size))
            bystander.server.write(b".")
    for client in clients:
        await asyncio.wait_for(client.server.handshake(), 1)
        client.server.write(b"response")
        assert client.read() == b"response"
    assert bystander.read() == b"." * 300


@virtual
async def test_output_of_a_read_goes_to_its_own_connection(port: Port, monkeypatch) -> None:
    class Replying(ssl.SSLObject):
        """Stands in for OpenSSL's own replies, such as the refusal of a renegotiation."""

        def read(self, *arguments: Any) -> bytes:
            self.write(b"reply")
            return super().read(*arguments)

    monkeypatch.setattr(port.server, "sslobject_class", Replying)
    client = await Client(port).connect()
    client.server.data_received(client.encrypt(b"request"))
    assert client.read() == b"reply"


@virtual
async def test_bug_in_a_certificate_check_affects_one_connection(port: Port, monkeypatch) -> None:
    class Faulty(ssl.SSLObject):
        def do_handshake(self) -> None:
            super().do_handshake()
            raise LookupError

    bystander = await Client(port).connect()
    monkeypatch.setattr(port.server, "sslobject_class", Faulty)
    faulty = Client(port)
    for _ in range(2):
        faulty.server.data_received(faulty.next_handshake_bytes(1 << 16))
    with pytest.raises(LookupError):
        await faulty.server.handshake()
    bystander.server.write(b"response")
    assert bystander.read() == b"response"


@pytest.mark.parametrize("method", ["do_handshake", "read", "write", "unwrap"])
@virtual
async def test_interrupt_leaves_nothing_in_the_buffers(port: Port, monkeypatch, method) -> None:
    """Python runs signal handlers, which may raise anything, after OpenSSL has done its work."""

    class Interrupt(BaseException):
        pass

    def interrupted(self: ssl.SSLObject, *arguments: Any) -> None:
        if method == "read":
            self.write(b"reply")  # as for OpenSSL's own replies
        with suppress(ssl.SSLWantReadError):
            getattr(ssl.SSLObject, method)(self, *arguments)
        raise Interrupt

    async def use(client: Client) -> None:
        await client.connect()
        client.server.data_received(client.encrypt(b"request"))
        client.server.write(b"response")
        client.server.close()

    with monkeypatch.context() as patch:
        faulty_class = type("Faulty", (ssl.SSLObject,), {method: interrupted})
        patch.setattr(port.server, "sslobject_class", faulty_class)
        faulty = Client(port._replace(buffers=(buffers := TlsBuffers())))
    with pytest.raises(Interrupt):
        await use(faulty)
    assert (faulty.end, buffers.incoming.pending, buffers.outgoing.pending) == ("aborted", 0, 0)


@pytest.mark.parametrize("size", [1, 512 << 10, 1_200_000])
@virtual
async def test_write_of_any_size_arrives_whole(port: Port, size: int) -> None:
    client, data = await Client(port).connect(), Random(size).randbytes(size)
    client.server.write(data)
    assert client.read() == data


@pytest.mark.parametrize("fault", ["no TLS", "damaged record", "data after the end"])
@virtual
async def test_faulty_connection_leaves_nothing_for_the_next_one(port: Port, fault: str) -> None:
    bystander, faulty = await Client(port).connect(), Client(port)
    if fault == "no TLS":
        faulty.server.data_received(b"GET / HTTP/1.1\r\n" * 100)
        with pytest.raises(ssl.SSLError, match="HTTP_REQUEST"):
            await faulty.server.handshake()
    elif fault == "damaged record":
        record = (await faulty.connect()).encrypt(b"request")
        faulty.server.data_received(record[:-1] + bytes([record[-1] ^ 1]) + record)
        await asyncio.sleep(0)
        assert [type(event) for event in faulty.application.events] == [ssl.SSLError]
    else:
        faulty.server.data_received((await faulty.connect()).close_notify() + bytes(100))
    assert faulty.end
    assert faulty.application.received == b""
    bystander.server.data_received(bystander.encrypt(b"request"))
    bystander.server.write(b"response")
    assert (bystander.application.received, bystander.read()) == (b"request", b"response")


@virtual
async def test_early_data_waits_until_the_application_reads(port: Port) -> None:
    client = Client(port)
    client.shake_hands()
    client.server.data_received(client.encrypt(b"first "))
    await client.server.handshake()
    assert client.is_paused
    client.server.start(client.application)
    client.server.pause_reading()
    await asyncio.sleep(1)
    assert (client.application.received, client.is_paused) == (b"", True)
    client.server.resume_reading()
    await asyncio.sleep(0)
    assert (client.application.received, client.is_paused) == (b"first ", False)


@virtual
async def test_later_data_does_not_overtake_early_data(port: Port) -> None:
    client = Client(port)
    client.shake_hands()
    client.server.data_received(client.encrypt(b"first "))
    client.server.start(client.application)
    client.server.data_received(client.encrypt(b"second"))
    await asyncio.sleep(0)
    assert client.application.received == b"first second"


@virtual
async def test_application_that_fails_on_early_data_loses_its_connection(port: Port) -> None:
    """The event loop ensures that for all other data."""
    client, reported = Client(port), []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: reported.append(context))
    client.application.data_received = lambda data: 1 / 0
    client.shake_hands()
    client.server.data_received(client.encrypt(b"request"))
    client.server.start(client.application)
    await asyncio.sleep(1)
    [bug] = [context["exception"] for context in reported]
    assert isinstance(bug, ZeroDivisionError)
    assert (client.end, client.application.events) == ("aborted", [bug])


@virtual
async def test_unsent_output_is_reported(port: Port) -> None:
    client = await Client(port).connect()
    client.server.write(bytes(100_000))
    assert client.server.get_write_buffer_size() > 100_000
    client.read()
    assert client.server.get_write_buffer_size() == 0


@virtual
async def test_closed_connection_is_freed_before_the_shutdown_timeout(port: Port) -> None:
    client = await Client(port).connect()
    tls = weakref.ref(client.server.get_extra_info("ssl_object"))
    client.server.data_received(client.close_notify())
    await asyncio.sleep(0)
    del client.server
    assert tls() is None


@virtual
async def test_back_pressure_reaches_the_application_even_before_its_start(port: Port) -> None:
    client = Client(port)
    client.server.pause_writing()
    await client.connect()
    client.server.resume_writing()
    client.server.pause_writing()
    assert client.application.events == ["pause", "resume", "pause"]


@virtual
async def test_client_that_closes_is_heard_out_and_acknowledged(port: Port) -> None:
    client = await Client(port).connect()
    client.server.data_received(client.encrypt(b"last words") + client.close_notify())
    await asyncio.sleep(0)
    assert client.application.received == b"last words"
    assert client.application.events == ["eof", "lost"]
    assert (client.read(), client.end) == (b"<end>", "closed")


@virtual
async def test_tcp_shutdown_is_not_reported_as_the_end_of_the_data(port: Port) -> None:
    client = await Client(port).connect()
    assert not client.server.eof_received()
    assert client.application.events == []


@pytest.mark.parametrize("acknowledges", [True, False])
@virtual
async def test_close_discards_input_until_the_client_closes_or_times_out(
    port: Port, acknowledges: bool
) -> None:
    client = await Client(port).connect()
    client.server.pause_reading()
    client.server.write(b"response")
    client.server.close()
    client.server.write(b"too late")
    client.server.data_received(client.encrypt(b"ignored"))
    await asyncio.sleep(SHUTDOWN_SECONDS - 0.1)
    assert (client.read(), client.end, client.is_paused) == (b"response<end>", "", False)
    if acknowledges:
        client.server.data_received(client.close_notify())
    await asyncio.sleep(0.2)
    assert client.end == ("closed" if acknowledges else "aborted")
    assert (client.application.received, client.application.events) == (b"", ["lost"])


@virtual
async def test_unfinished_handshake_ends_with_its_wait_or_its_connection(port: Port) -> None:
    silent, gone = Client(port), Client(port)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(silent.server.handshake(), 1)
    assert silent.end == "aborted"
    gone.close()
    with pytest.raises(ConnectionResetError):
        await gone.server.handshake()
