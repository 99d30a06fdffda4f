"""The listener notices the progress of a slow client, because the kernel buffers little for it."""

import asyncio
import socket
import sys

import pytest

from pyetcd.http import Listener, Request, bind
from tests.support.http import request

RESPONSE_BYTES = 6 << 20


def respond(request: Request) -> None:
    request.respond(200, b"", bytes(RESPONSE_BYTES))


async def bytes_taken_by_the_kernel() -> int:
    listener, bound = Listener(respond, clock=lambda: 0.0), bind("127.0.0.1", 0)
    await listener.start(bound)
    try:
        with socket.socket() as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
            client.connect(bound.getsockname())
            client.sendall(request("GET", "/"))
            client.setblocking(False)
            await asyncio.get_running_loop().sock_recv(client, 1)
            await asyncio.sleep(0.05)
            listener.tick()
            return RESPONSE_BYTES - listener.budget.unsent
    finally:
        await listener.close(grace_seconds=0.01)


@pytest.mark.skipif(sys.platform != "linux", reason="other kernels have other buffers")
def test_kernel_buffers_little_of_an_unread_http1_response():
    assert asyncio.run(asyncio.wait_for(bytes_taken_by_the_kernel(), 10)) < 1 << 20
