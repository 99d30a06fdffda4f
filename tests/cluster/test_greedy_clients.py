"""Whatever clients do, a member stays within its memory, serves others, and keeps its data.

Random greedy clients try to write more than the member's memory can hold. For a longer run:

    PYETCD_GREEDY_SEEDS=20 .venv/bin/python -m pytest tests/cluster/test_greedy_clients.py
"""

import socket
import sys
from contextlib import ExitStack
from urllib.parse import urlsplit

import pytest

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.rpc import PutRequest
from scripts.harness.greedy_clients import LARGE, SEEDS, Program, check_bystanders, check_survival
from scripts.harness.processes import OTHER_SERVER, Cluster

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
