"""`register_service`, with real signals. tests/docs tries it under uvicorn and gunicorn."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
import threading
from contextlib import ExitStack

import pytest

from pyetcd.client import AsyncClient, Client
from pyetcd.client.v3 import service
from scripts.harness.processes import free_port, wait_for
from tests.locks.sites import NAME
from tests.support.polling import until

SIGNALS = (signal.SIGTERM, signal.SIGINT)
ADDRESS = "server:8000"
KEY = f"web/{ADDRESS}/{os.getpid()}"


@pytest.fixture
def received():
    """The signals that the server's own handler has got."""
    numbers = []
    with ExitStack() as stack:
        for number in SIGNALS:
            previous = signal.signal(number, lambda number, _: numbers.append(number))
            stack.callback(signal.signal, number, previous)
        yield numbers


@pytest.fixture
def address():
    """The address of a socket that accepts connections."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"127.0.0.1:{server.getsockname()[1]}"


class Worker:
    """A simulated program with a job and a registration. Its port is an imitation."""

    def __init__(self, site, monkeypatch):
        async def try_to_connect(_):
            self.probes += 1
            return "" if self.is_accepting else self.failure

        async def serve():
            client = self.program.client
            async with (
                client.run_every(NAME, 60, lambda _: asyncio.sleep(0)),
                client.register_service("web/", ADDRESS),
            ):
                await self.exit.wait()

        monkeypatch.setattr(service.Service, "_try_to_connect", try_to_connect)
        monkeypatch.setattr(service, "listening_sockets", lambda: {*self.sockets})
        self.probes, self.sockets = 0, {(8000, b"1"), (22, b"2")}
        self.failure = "connection refused"
        self.site, self.is_accepting, self.exit = site, False, asyncio.Event()
        self.program, self._observer = site.program(), site.program()
        self.task = self.program.loop.create_task(serve())
        site.run(0.1)

    def accept(self):
        self.is_accepting = True
        assert self.site.within(1.2, self.listed)

    def listed(self):
        task = self._observer.loop.create_task(self._observer.client.get(KEY))
        assert self.site.within(1, task.done)
        return task.result() and task.result().value


@pytest.fixture
def worker(received, site, monkeypatch):
    worker = Worker(site, monkeypatch)
    yield worker
    # A signal that is still held back must not arrive after `received` has removed its handlers.
    worker.exit.set()
    assert site.within(10, worker.task.done)


def test_address_is_listed_only_once_it_accepts_connections(site, worker, caplog):
    site.run(4)
    assert not caplog.messages
    site.run(4)
    assert not worker.listed()
    assert caplog.messages == [
        f"{KEY} is not registered yet, because {ADDRESS} accepts no connections: connection refused"
    ]
    worker.accept()
    assert worker.listed() == ADDRESS.encode()


@pytest.mark.parametrize("number", SIGNALS)
def test_server_gets_the_signal_a_second_after_it_has_left(site, worker, received, number):
    worker.accept()
    signal.raise_signal(number)
    site.run(0.1)
    assert not worker.listed()
    site.run(0.7)
    assert not received
    site.run(0.3)
    wait_for(lambda: received == [number])
    assert not worker.listed()


def test_second_ctrl_c_is_passed_on_at_once_but_a_second_sigterm_is_not(site, worker, received):
    worker.accept()
    for number in signal.SIGTERM, signal.SIGTERM, signal.SIGINT, signal.SIGINT:
        signal.raise_signal(number)
    assert received == [signal.SIGINT]
    site.run(1.2)
    wait_for(lambda: received == [signal.SIGINT, signal.SIGTERM])


def test_server_that_was_never_listed_gets_the_signal_at_once(site, worker, received):
    signal.raise_signal(signal.SIGTERM)
    site.run(0.05)
    wait_for(lambda: received)
    worker.is_accepting = True
    site.run(2)
    assert not worker.listed()


@pytest.mark.parametrize("sockets", [{(8000, b"1")}, {(80, b"1")}, set()])
def test_closed_port_leaves_the_list_whoever_has_the_handlers(site, worker, caplog, sockets):
    worker.sockets = sockets
    worker.accept()
    site.run(1)
    probes = worker.probes
    site.run(5)
    assert worker.probes == probes
    signal.signal(signal.SIGTERM, lambda *_: None)
    site.run(5)
    assert (worker.probes == probes) == bool(sockets)
    for _ in range(2):
        assert worker.listed()
        worker.is_accepting, worker.sockets = False, set()
        site.run(0.8)
        assert not worker.listed()
        worker.sockets = sockets
        worker.accept()
    assert "until its port closed" in caplog.text


def test_port_that_is_too_busy_to_respond_stays_listed(site, worker):
    worker.accept()
    probes = worker.probes
    worker.is_accepting, worker.failure, worker.sockets = False, "timed out", {(8000, b"3")}
    site.run(2)
    assert worker.probes > probes
    assert worker.listed()


def test_exit_without_a_signal_does_not_linger(site, worker, received):
    worker.accept()
    worker.exit.set()
    assert site.within(0.2, worker.task.done)
    assert not worker.listed()
    assert not received


def test_outage_delays_the_whole_stop_by_a_few_seconds(site, worker, received):
    worker.accept()
    site.hang(30)
    signal.raise_signal(signal.SIGTERM)
    site.run(3.1)
    wait_for(lambda: received)
    worker.exit.set()
    assert site.within(1.1, worker.task.done)


def test_client_waits_for_its_cleanups_again_after_the_outage(site, worker):
    worker.accept()
    site.hang(4)
    signal.raise_signal(signal.SIGTERM)
    site.run(5)
    assert not worker.listed()
    site.hang(3)
    worker.exit.set()
    assert not site.within(2.5, worker.task.done)
    assert site.within(2, worker.task.done)


# ------------------------------------------------------------------------------------ real sockets


@pytest.mark.slow
def test_handlers_exist_only_during_the_block_and_only_on_request(etcd, received):
    port, handlers = free_port(), [*map(signal.getsignal, SIGNALS)]
    with etcd.client.register("other", ""):
        assert [*map(signal.getsignal, SIGNALS)] == handlers
    with etcd.client.register_service("web/", f"127.0.0.1:{port}"):
        assert not {*map(signal.getsignal, SIGNALS)} & {*handlers}
        with socket.create_server(("127.0.0.1", port)):
            wait_for(lambda: etcd.client.count_prefix("web/"))
    assert [*map(signal.getsignal, SIGNALS)] == handlers
    assert not etcd.client.count_prefix("web/")


@pytest.mark.slow
def test_real_port_that_closes_leaves_the_list(etcd, caplog):
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        etcd.client.register_service("web/", f"127.0.0.1:{server.getsockname()[1]}"),
    ):
        wait_for(lambda: etcd.client.count_prefix("web/"))
        server.close()
        wait_for(lambda: not etcd.client.count_prefix("web/"))
    assert "is a loopback address" not in caplog.text


@pytest.mark.slow
def test_loopback_address_in_a_remote_cluster_is_reported(etcd, address, caplog, monkeypatch):
    monkeypatch.setattr(service, "_is_local", lambda url: url == f"http://{address}")
    with etcd.client.register_service("web/", address):
        assert "is a loopback address" in caplog.text


@pytest.mark.slow
def test_ignored_signal_stays_ignored(etcd, received, address):
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    with etcd.client.register_service("web/", address):
        assert signal.getsignal(signal.SIGINT) is signal.SIG_IGN


@pytest.mark.slow
def test_signal_still_arrives_after_the_client_was_closed(etcd, received, address):
    client = Client(etcd.url)
    with pytest.raises(RuntimeError, match="closed"), client.register_service("web/", address):  # noqa: PT012
        client.close()
        signal.raise_signal(signal.SIGTERM)
        assert received == [signal.SIGTERM]


@pytest.mark.slow
@pytest.mark.asyncio
async def test_handler_of_the_event_loop_gets_the_signal_only_once(etcd, received, address):
    calls, loop = [], asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGTERM, calls.append, None)
    async with AsyncClient(etcd.url) as client, client.register_service("web/", address):
        await until(lambda: etcd.client.count_prefix("web/"))
        signal.raise_signal(signal.SIGTERM)
        await until(lambda: not etcd.client.count_prefix("web/"))
    await asyncio.sleep(0.1)
    loop.remove_signal_handler(signal.SIGTERM)
    assert len(calls) == 1


@pytest.mark.slow
def test_registration_in_another_thread_works_but_warns(etcd, address, caplog):
    with ExitStack() as stack:
        block = etcd.client.register_service("web/", address)
        thread = threading.Thread(target=stack.enter_context, args=[block])
        thread.start()
        thread.join()
        wait_for(lambda: etcd.client.count_prefix("web/"))
    assert "register it in the main thread" in caplog.text


@pytest.mark.slow
@pytest.mark.asyncio
async def test_address_that_never_responds_is_not_listed(etcd, received, caplog, monkeypatch):
    loop = asyncio.get_running_loop()
    connect = loop.create_connection

    async def drop_packets(protocol, host=None, *arguments, **options):
        if host == "server":
            await asyncio.Event().wait()
        return await connect(protocol, host, *arguments, **options)

    monkeypatch.setattr(loop, "create_connection", drop_packets)
    monkeypatch.setattr(service, "_CONNECT_SECONDS", 0.01)
    monkeypatch.setattr(service, "_PATIENCE_SECONDS", 0)
    async with AsyncClient(etcd.url) as client, client.register_service("web/", ADDRESS):
        await until(lambda: "accepts no connections: timed out" in caplog.text)
        assert not await client.count_prefix("web/")


@pytest.mark.slow
def test_denied_registration_is_logged_and_retried(etcd, address, caplog):
    etcd.enable_auth("secret")
    etcd.client.user_add("web", "password")
    with (
        Client(etcd.url, username="web", password="password") as client,
        client.register_service("web/", address),
    ):
        wait_for(lambda: "still trying: etcdserver: permission denied" in caplog.text)
        etcd.client.user_grant_role("web", "root")
        wait_for(lambda: etcd.client.count_prefix("web/"))


@pytest.mark.slow
def test_program_without_a_handler_leaves_and_dies_but_its_child_only_dies(etcd, address):
    code = f"""if True:
        import os, signal, time
        from pyetcd.client import Client
        with Client("{etcd.url}").register_service("web/", "{address}", ttl_seconds=1000):
            if not os.fork():
                signal.raise_signal(signal.SIGTERM)
                os._exit(0)
            print(os.waitstatus_to_exitcode(os.wait()[1]), flush=True)
            time.sleep(100)
    """
    with subprocess.Popen([sys.executable, "-c", code], stdout=subprocess.PIPE) as program:
        try:
            assert int(program.stdout.readline()) == -signal.SIGTERM
            wait_for(lambda: etcd.client.count_prefix("web/"))
        finally:
            program.terminate()
    assert program.returncode == -signal.SIGTERM
    wait_for(lambda: not etcd.client.count_prefix("web/"))


@pytest.mark.parametrize(
    "wrong",
    [
        *("", "host", ":80", "host:0", "host:http", "http://host:80", "host:80/", 8000),
        *("0.0.0.0:80", "[::]:80", "user@host:80", "host..example:80"),
    ],
)
def test_invalid_address_is_rejected(wrong):
    with pytest.raises((TypeError, ValueError), match=r"such as '10\.0\.0\.5:8000'"):
        service._split(wrong)


def test_ipv6_address_is_accepted():
    assert service._split("[::1]:80") == ("::1", 80)


def test_loopback_hosts_are_recognized_with_or_without_a_port():
    local = ["http://127.0.0.2:80", "https://localhost", "http://[::1]:80", "unix:///run/etcd"]
    assert [*filter(service._is_local, [*local, "https://etcd", "http://10.0.0.1:80"])] == local
