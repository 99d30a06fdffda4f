"""However a program connects with TLS, only a server that it trusts receives its request."""

import asyncio
import os
import socket
import ssl
import threading
from contextlib import contextmanager, suppress
from functools import partial
from itertools import product
from unittest.mock import patch

import pytest

from pyetcd.base.certificates.clients import system_context
from pyetcd.client import AsyncClient, Client, ClientError, etcd3, tls_context, v2
from pyetcd.client.connections import Connections
from pyetcd.client.endpoints import Endpoints
from pyetcd.client.errors import BadSetting
from pyetcd.client.exchange import complete
from pyetcd.client.fetch import FetchError, fetch
from pyetcd.client.transport import VERSION_REQUEST
from pyetcd.testing.certificates import Authority
from tests.support.platforms import needs_linux

ERRORS = ClientError, FetchError, etcd3.exceptions.Etcd3Exception


def context_of(files):
    if isinstance(files, ssl.SSLContext):
        return files
    return tls_context(ca_file=files[0], key_file=files[1], cert_file=files[2]) if files else None


def get(client):
    async def get_in_loop():
        async with client:
            await client.get("k")

    if isinstance(client, AsyncClient | v2.Client):
        return asyncio.run(get_in_loop())
    with client:
        return client.get("k")


def with_arguments(kind):
    return lambda url, files: get(kind(url, tls=context_of(files), timeout_seconds=60))


def with_variables(kind):
    def connect(url, files):
        names = (f"ETCDCTL_{name}" for name in ("ENDPOINTS", "CACERT", "KEY", "CERT"))
        with patch.dict(os.environ, zip(names, (url, *files), strict=False)):
            get(kind.from_environment(timeout_seconds=60))

    return connect


def with_etcd3_endpoint(url, files):
    credentials = etcd3.client.get_secure_creds(*files or [None])
    endpoint = etcd3.Endpoint(*url.removeprefix("https://").split(":"), creds=credentials)
    get(etcd3.MultiEndpointEtcd3Client([endpoint]))


def without_event_loop(url, files):
    with (transport := Connections(context_of(files), 60, 0)).blocking():
        complete(Endpoints(url, default_scheme="https", transport=transport).send(VERSION_REQUEST))


async def download(url, files):
    async with fetch("GET", f"https://{url.removeprefix('https://')}", {}, tls=context_of(files)):
        pass


WAYS = {
    "Client": with_arguments(Client),
    "AsyncClient": with_arguments(AsyncClient),
    "v2": with_arguments(v2.Client),
    "Client from variables": with_variables(Client),
    "AsyncClient from variables": with_variables(AsyncClient),
    "etcd3": lambda url, files: get(etcd3.client(url, 0, *files)),
    "etcd3 endpoint": with_etcd3_endpoint,
    "blocking sockets": without_event_loop,
    "fetch": lambda url, files: asyncio.run(download(url, files)),
}


@contextmanager
def serving(host, certificate, ca_file):
    """Yield a port, and a set with the names of those who have sent a request to it."""
    context, senders = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), set()
    context.load_cert_chain(*certificate)
    context.load_verify_locations(ca_file)
    context.verify_mode = ssl.CERT_OPTIONAL

    def serve():
        while True:
            with listener.accept()[0] as plain, suppress(OSError):
                if (first := plain.recv(1, socket.MSG_PEEK)) == b"\0":
                    return
                if first.isalpha():
                    senders.add("plain text")
                with context.wrap_socket(plain, server_side=True) as secure:
                    if secure.recv(1 << 16):
                        senders.add("ann" if secure.getpeercert() else "anonymous")

    with socket.create_server((host, 0)) as listener:
        (thread := threading.Thread(target=serve, daemon=True)).start()
        try:
            yield listener.getsockname()[1], senders
        finally:
            with socket.create_connection(listener.getsockname()) as last:
                last.send(b"\0")
                thread.join()


@pytest.fixture
def system(tmp_path, monkeypatch):
    """The only CA that the system trusts."""
    monkeypatch.setenv("SSL_CERT_FILE", (authority := Authority(tmp_path, "system")).path)
    system_context.cache_clear()
    yield authority
    system_context.cache_clear()


@pytest.mark.sampled
@pytest.mark.parametrize("way", WAYS)
@needs_linux("127.0.0.2")
def test_request_reaches_only_a_server_with_the_right_issuer_and_name(way, system, tmp_path):
    own = Authority(tmp_path)
    own_files = own.path, *reversed(own.issue("ann"))
    settings = [("", own_files), ("https://", own_files), ("https://", ())]
    for issuer in (own, system):
        certificate = issuer.issue("member")  # It is not valid for 127.0.0.2.
        for (scheme, files), host in product(settings, ("127.0.0.1", "127.0.0.2")):
            with (
                serving(host, certificate, own.path) as (port, senders),
                pytest.raises(ERRORS) as raised,
            ):
                WAYS[way](f"{scheme}{host}:{port}", files)
            is_trusted = host == "127.0.0.1" and issuer is (own if files else system)
            expected = {"ann" if files else "anonymous"} if is_trusted else set()
            assert senders == expected, (scheme, files, host)
            assert is_trusted or "dial tcp" in f"{raised.value} {raised.value.__cause__}"


@pytest.mark.sampled
@pytest.mark.parametrize("way", ["Client", "v2", "blocking sockets", "fetch"])
def test_next_connection_trusts_only_the_ca_that_is_in_the_file_by_then(way, tmp_path):
    authorities = [Authority(tmp_path, name) for name in ("old", "new")]
    context = tls_context(ca_file=authorities[0].path)
    for trusted in authorities:
        os.replace(trusted.path, authorities[0].path)
        for issuer in authorities:
            server = serving("127.0.0.1", issuer.issue("member"), authorities[0].path)
            with server as (port, senders), pytest.raises(ERRORS):
                WAYS[way](f"127.0.0.1:{port}", context)
            assert bool(senders) == (issuer is trusted)


@pytest.mark.sampled
@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "[::1]", "a.test"])
def test_no_client_with_a_ca_accepts_a_plain_endpoint_for_its_password(monkeypatch, system, host):
    monkeypatch.setattr(Connections, "exchange", lambda *_: pytest.fail("a request was sent"))
    login = {"username": "ann", "password": "secret", "tls": tls_context()}
    monkeypatch.setenv("ETCDCTL_CACERT", system.path)
    monkeypatch.setenv("ETCDCTL_USER", "ann:secret")
    for urls in (f"http://{host}:1", f"HTTP://{host}:1/a", f"https://{host}:1,http://{host}:2"):
        monkeypatch.setenv("ETCDCTL_ENDPOINTS", urls)
        for create in (
            *(partial(kind, urls, **login) for kind in (Client, AsyncClient, v2.Client)),
            *(kind.from_environment for kind in (Client, AsyncClient)),
            partial(etcd3.client, urls, ca_cert=system.path, user="ann", password="secret"),
        ):
            with pytest.raises(BadSetting, match="would get the password in plain text"):
                create()
