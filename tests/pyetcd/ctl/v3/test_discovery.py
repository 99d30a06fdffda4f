"""Endpoints from DNS reach the commands that run an event loop, and those that do not."""

import pytest

from pyetcd.client.endpoints import Ranked
from pyetcd.ctl.settings import Settings
from pyetcd.ctl.v3.connection import ClusterClient, with_cluster
from pyetcd.testing import Server


@pytest.mark.slow
@pytest.mark.parametrize("needs_loop", [False, True])
def test_action_gets_the_discovered_endpoints(
    etcd: Server, monkeypatch: pytest.MonkeyPatch, needs_loop: bool
) -> None:
    async def discover(domain: str, *, suffix: str) -> Ranked:
        return Ranked([etcd.url])

    async def action(cluster: ClusterClient) -> list[str]:
        return [*cluster.endpoints.urls]

    monkeypatch.setattr("pyetcd.client.settings.discover", discover)
    settings = Settings(discovery_srv="cluster.test", insecure_discovery=True)
    assert with_cluster(settings, action, needs_loop=needs_loop) == [etcd.url]
