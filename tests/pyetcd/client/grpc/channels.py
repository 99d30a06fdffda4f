"""Looks into a client's gRPC connections."""

from pyetcd.client import AsyncClient
from pyetcd.client.grpc.channel import Channel


def channels_of(client: AsyncClient) -> list[Channel]:
    links = client._endpoints.transports.get()._pool.grpc._links
    return [channel for link in links.values() for channel in link._channels]
