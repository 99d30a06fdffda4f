"""Tokens of clients that send no requests for longer than `-auth-token-ttl`."""

import time

import grpc
import pytest

from pyetcd.testing import Server
from pyetcd.v3.messages.auth_service import AuthenticateRequest
from pyetcd.v3.messages.rpc import RangeRequest
from tests.pyetcd.v3.transport.test_grpc import callable_of

TTL_SECONDS = 2


@pytest.mark.slow
def test_tokens_are_valid_as_long_as_their_connection() -> None:
    with Server(f"--auth-token-ttl={TTL_SECONDS}") as server:
        server.enable_auth("secret")
        address = f"{server.host}:{server.port}"

        def read(channel: grpc.Channel, token: str) -> None:
            callable_of(channel, "KV.Range")(RangeRequest(b"k"), metadata=[("token", token)])

        with grpc.insecure_channel(address) as channel:
            login = AuthenticateRequest("root", "secret")
            tokens = [callable_of(channel, "Auth.Authenticate")(login).token for _ in range(2)]
            for token in tokens:
                read(channel, token)
            time.sleep(2 * TTL_SECONDS + 1)
            for token in tokens:
                read(channel, token)
        time.sleep(TTL_SECONDS + 1)
        with (
            grpc.insecure_channel(address) as channel,
            pytest.raises(grpc.RpcError, match="invalid auth token"),
        ):
            read(channel, token)
