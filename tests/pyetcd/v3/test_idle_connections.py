"""Tokens of clients that send no requests for longer than `-auth-token-ttl`."""

import grpc
import pytest

from pyetcd.protocol.messages.auth_service import AuthenticateRequest
from pyetcd.protocol.messages.rpc import RangeRequest
from pyetcd.testing import Server
from scripts.harness.processes import wait_for
from tests.pyetcd.v3.transport.grpc_calls import callable_of

TTL_SECONDS = 60


@pytest.mark.slow
@pytest.mark.parametrize("agent", ["grpc-go/1.80.0", "grpc-python"])
def test_open_connection_keeps_its_tokens_valid_unless_go_has_replaced_them(agent: str) -> None:
    with Server(f"--auth-token-ttl={TTL_SECONDS}") as server:
        server.enable_auth("secret")
        address = f"{server.host}:{server.port}"
        listener = server._backend._member._parts.listeners.clients

        async def tick() -> None:
            listener.tick()

        def pass_seconds(count: int) -> None:
            for _ in range(count):
                server.advance(1)
                server._backend._running.call(tick())

        def read(channel: grpc.Channel, token: str) -> None:
            callable_of(channel, "KV.Range")(RangeRequest(b"k"), metadata=[("token", token)])

        with grpc.insecure_channel(address, [("grpc.primary_user_agent", agent)]) as channel:
            login = AuthenticateRequest("root", "secret")
            tokens = [callable_of(channel, "Auth.Authenticate")(login).token for _ in range(2)]
            for token in tokens:
                read(channel, token)
            pass_seconds(2 * TTL_SECONDS + 1)
            read(channel, tokens[1])
            if agent == "grpc-python":
                read(channel, tokens[0])  # It may belong to another client in the same process.
            else:
                with pytest.raises(grpc.RpcError, match="invalid auth token"):
                    read(channel, tokens[0])
        wait_for(lambda: listener.connections == 0, 30, "the connection to be closed")
        pass_seconds(TTL_SECONDS + 2)
        with (
            grpc.insecure_channel(address) as channel,
            pytest.raises(grpc.RpcError, match="invalid auth token"),
        ):
            read(channel, token)
