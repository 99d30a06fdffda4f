"""Looks into a client's gRPC connections."""

import pytest

from pyetcd.client import AsyncClient
from pyetcd.client.grpc.channel import Channel, TimedCall
from pyetcd.client.grpc.link import Link


def channels_of(client: AsyncClient) -> list[Channel]:
    links = client._endpoints.transports.get()._pool.grpc._links
    return [channel for link in links.values() for channel in link._channels]


def shorten_wait_for_sign_of_life(monkeypatch: pytest.MonkeyPatch, url: str) -> None:
    """Let calls soon give up waiting for one member. The others keep their usual time."""
    submit, authority = Link.submit, (b":authority", url.removeprefix("http://").encode())

    def hurried(link: Link, call: TimedCall, max_silence: float, *, is_write: bool) -> None:
        if authority in link.headers:
            call.max_wait = 0.05
        submit(link, call, max_silence, is_write=is_write)

    monkeypatch.setattr(Link, "submit", hurried)
