"""gRPC calls with deadlines. Each has its own connection, so that its writes can be attributed."""

import asyncio
from typing import Any

from pyetcd.protocol.framing.frames import DEFAULT_WINDOW
from pyetcd.protocol.messages import Message
from pyetcd.protocol.v3_errors import V3Error
from scripts.sim.coordination.machine import ClientMachine
from scripts.sim.member import SimulatedMember
from scripts.sim.network.http2_client import Http2Client
from scripts.sim.network.link import UNLIMITED
from scripts.sim.v3.protocols import NO_RESPONSE, GrpcRpc


class GrpcCall(Http2Client):
    """One call of a method such as "Lock.Lock"."""

    def __init__(self, machine: ClientMachine, name: str, method: str) -> None:
        super().__init__(machine.world, machine.delay_us, UNLIMITED, name, DEFAULT_WINDOW)
        self.name = name
        # The member that accepted the connection
        self.member: SimulatedMember | None = None
        # Everything that the member has sent, whether or not it has arrived
        self.output = bytearray()
        self._machine = machine
        self._method = method

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.output += data
        super().write(data)

    async def run(self, member_id: int, request: Message, seconds: float) -> Any:
        """Return the response, or a V3Error if the call fails or takes longer than `seconds`."""
        machine = self._machine
        results: asyncio.Queue[object] = asyncio.Queue()
        rpc = GrpcRpc(self._method, results.put_nowait, results.put_nowait)
        try:
            async with asyncio.timeout(seconds):
                self.member = await machine.connect(member_id, self)
                self.greet()
                self.send_data(rpc.start(self, rpc.on_data), rpc.encode(request), is_last=True)
                return await results.get()
        except OSError:
            return V3Error(*NO_RESPONSE)
        finally:
            if self.member is not None:
                # A member learns of an abandoned call from RST_STREAM, or only from the socket.
                if machine.random.random() < 0.7:
                    rpc.cancel()
                self.hang_up(reset=False)
