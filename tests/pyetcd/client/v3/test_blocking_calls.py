"""Calls of the blocking client, which wait for its event loop."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import NoReturn

import pytest

from pyetcd.client import Client, ClientError, Unavailable
from pyetcd.testing import Server
from scripts.harness.processes import wait_for
from tests.pyetcd.client.grpc.channels import channels_of
from tests.pyetcd.client.v3.interruption import interrupted


def wait_for_request(client: Client) -> None:
    wait_for(lambda: channels_of(client._client)[0].calls, 20, "the request")


@pytest.mark.slow
@pytest.mark.every_build
def test_threads_get_their_own_responses(etcd: Server) -> None:
    def work(number: int) -> bool:
        key = f"k/{number}"
        return all(
            client.put(key, str(value)) and client.get_value(key) == str(value).encode()
            for value in range(20)
        )

    with Client(etcd.url) as client, ThreadPoolExecutor(8) as threads:
        assert all(threads.map(work, range(8)))


@pytest.mark.slow
@pytest.mark.every_build
def test_pending_call_fails_when_its_client_is_closed(etcd: Server) -> None:
    client = Client(etcd.url, timeout_seconds=600)
    client.put("k", "v")
    errors: list[str] = []

    def wait() -> None:
        try:
            client.get("k")
        except ClientError as error:
            errors.append(str(error))

    etcd.pause()
    thread = threading.Thread(target=wait)
    thread.start()
    wait_for_request(client)
    client.close()
    thread.join(60)  # Less than the timeout of the call
    assert errors == ["the client is closed"]


@pytest.mark.slow
@pytest.mark.every_build
def test_response_to_an_interrupted_call_is_not_returned_to_the_next_one(etcd: Server) -> None:
    with Client(etcd.url) as client:
        client.put("a", "1")
        client.put("b", "2")
        etcd.pause()
        with interrupted(after=lambda: wait_for_request(client)):
            client.get_value("a")
        etcd.resume()
        assert client.get_value("b") == b"2"


@pytest.mark.slow
@pytest.mark.every_build
def test_write_after_a_restart_uses_a_new_connection(etcd: Server) -> None:
    with Client(etcd.url) as client:
        client.put("k", "1")
        etcd.stop()
        etcd.start()
        client.put("k", "2")
        assert client.get_value("k") == b"2"


@pytest.mark.slow
@pytest.mark.every_build
def test_slow_lookup_of_a_member_does_not_extend_the_timeout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    has_ended = threading.Event()

    def look_up(*_: object, **__: object) -> NoReturn:
        has_ended.wait(10)
        raise socket.gaierror(socket.EAI_AGAIN, "no answer")

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    with Client("127.0.0.1:1", timeout_seconds=0.1) as client:
        with pytest.raises(Unavailable, match="exceeded header timeout"):
            client.status("http://member.test:2379")
        has_ended.set()


@pytest.mark.timeout(20)
def test_finalizer_can_call_the_client_from_its_own_thread(etcd: Server) -> None:
    """Garbage collection runs `__del__` in whichever thread happens to trigger it."""
    with Client(etcd.url) as client:
        view = client.namespace("app/")
        client._workers.get().loop.call_soon_threadsafe(view.put, "k", "v")
        assert client.get_value("app/k") == b"v"
