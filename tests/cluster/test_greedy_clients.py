"""Whatever clients do, a member stays within its memory, serves others, and keeps its data.

Random greedy clients try to write more than the member's memory can hold. For a longer run:

    PYETCD_GREEDY_SEEDS=20 .venv/bin/python -m pytest tests/cluster/test_greedy_clients.py
"""

import json
import socket
import subprocess
import sys
from contextlib import ExitStack
from http.client import HTTPSConnection
from pathlib import Path
from urllib.parse import urlsplit

import grpc
import pytest

from pyetcd.http.budget import TLS_CONNECTION_BYTES
from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.rpc import PutRequest, RangeRequest
from scripts.harness.greedy_clients import (
    LARGE,
    SEEDS,
    Program,
    check_bystanders,
    check_survival,
    text,
)
from scripts.harness.processes import COMMAND, OTHER_SERVER, Cluster, free_port, last_number
from tests.cluster.tls import Files, secured

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(600),
    pytest.mark.skipif(OTHER_SERVER or sys.platform != "linux", reason="needs pyetcd on Linux"),
]


@pytest.mark.parametrize("seed", range(SEEDS))
@pytest.mark.parametrize("quota", [8 << 20, 2 << 30], ids=["small quota", "quota that cannot fit"])
def test_member_survives_greedy_clients_and_restarts(tmp_path, monkeypatch, quota, seed):
    check_survival(tmp_path, monkeypatch, quota, seed)


@pytest.mark.parametrize(
    "flags", [[], [f"--quota-connection-bytes={8 << 20}"]], ids=["default flags", "small budget"]
)
def test_bystanders_do_not_pay_for_clients_that_stop_reading(tmp_path, monkeypatch, flags):
    check_bystanders(tmp_path, monkeypatch, flags)


def test_queued_large_write_does_not_block_keep_alives_on_its_connection(tmp_path):
    flags = [f"--quota-connection-bytes={24 << 20}"]
    with Cluster(tmp_path, size=1, flags=flags) as cluster, ExitStack() as closing:
        (member,) = cluster.members
        program = Program(member, b"program")
        closing.callback(program.close)
        url = urlsplit(member.client_url)
        head = b"POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n" % LARGE
        stalled = [socket.create_connection((url.hostname, url.port)) for _ in range(8)]
        for upload in stalled:
            closing.enter_context(upload).sendall(head + bytes(100_000))
        # Connections are accepted in order, so after this, the member is reading the uploads.
        # Otherwise, the write could overtake them on its established connection.
        member.request("GET", "/version")
        program.keep_alive()
        put = program.channel.unary_unary("/etcdserverpb.KV/Put", Message.encode)
        waiting = put.future(PutRequest(b"large", bytes(LARGE)), timeout=25)
        # The stalled uploads expire after 2 to 3 s. Until then, only the large write has to wait.
        renewals = 0
        while renewals < 5 and not waiting.done():
            program.keep_alive()
            renewals += 1
        assert renewals == 5
        for upload in stalled:
            upload.close()
        waiting.result()


@pytest.mark.every_build
@pytest.mark.parametrize("server", ["member", "member without uvloop", "proxy"])
def test_idle_tls_clients_keep_no_buffers_of_their_large_messages(tmp_path, server):
    """Measures the process, because neither the budget nor tracemalloc sees OpenSSL's memory."""
    files, value = Files(tmp_path), bytes(300_000)
    cluster = secured(tmp_path, files, size=1)
    (member,) = cluster.members
    if server == "proxy":
        member.flags += ["--trusted-ca-file=", "--client-cert-auth=false"]
    elif server == "member without uvloop":
        program = "import sys; sys.modules['uvloop'] = None; from pyetcd import cli; cli.main()"
        member.command = [sys.executable, "-c", program]
    cert, key = (Path(name).read_bytes() for name in files.client)
    credentials = grpc.ssl_channel_credentials(Path(files.ca.path).read_bytes(), key, cert)
    options = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]
    with cluster, ExitStack() as closing:
        process, address = member.process, urlsplit(member.client_url).netloc
        if server == "proxy":
            address = f"127.0.0.1:{free_port()}"
            command = [*COMMAND, "grpc-proxy", "start", f"--listen-addr={address}"]
            command += [f"--endpoints={member.client_url}", f"--cacert={files.ca.path}"]
            command += [f"--cert-file={files.member[0]}", f"--key-file={files.member[1]}"]
            process = closing.enter_context(subprocess.Popen(command, cwd=tmp_path))
            closing.callback(process.kill)
        member.request("POST", "/v3/kv/put", body={"key": text(b"k"), "value": text(value)})

        def add_clients(count: int) -> int:
            """Connect clients that send and receive much. Return the server's memory afterwards."""
            for _ in range(count):
                channel = closing.enter_context(grpc.secure_channel(address, credentials, options))
                read = channel.unary_unary("/etcdserverpb.KV/Range", Message.encode)
                response = read(RangeRequest(b"k", b"l" + value), timeout=60, wait_for_ready=True)
                assert len(response) > len(value)
                if server != "proxy":
                    gateway = HTTPSConnection(address, context=member.tls, timeout=60)
                    closing.callback(gateway.close)
                    body = json.dumps({"key": text(b"k"), "range_end": text(b"l" + value)})
                    gateway.request("POST", "/v3/kv/range", body)
                    assert len(gateway.getresponse().read()) > len(value)
            status = Path(f"/proc/{process.pid}/status").read_text()
            return last_number(r"RssAnon:\s+(\d+)", status) << 10

        # The first clients make the heap grow by the memory that all requests reuse.
        before, count = add_clients(10), 60
        # Each client has two connections to a member, or one on each side of a proxy.
        assert (add_clients(count) - before) / (2 * count) < 2.5 * TLS_CONNECTION_BYTES
