"""Tests of the list of endpoints, with a fake network and a fake clock."""

import asyncio
import logging
from pathlib import Path
from random import Random

import pytest

from pyetcd.proxy.cluster_file import ClusterFile
from pyetcd.proxy.endpoints import MemberEndpoints
from pyetcd.server.cluster.membership import Member, Membership
from tests.pyetcd.member.bootstrap.network import FakeNetwork

pytestmark = pytest.mark.asyncio

PEER_A, PEER_B = "http://a:1", "http://b:1"
A, B, C = (f"http://{host}:2" for host in "abc")
BOTH = Membership(9, {1: Member(1, "a", (PEER_A,), (A,)), 2: Member(2, "b", (PEER_B,), (B, C))})


class Stage:
    """Endpoints with a fake network, a file and a clock."""

    def __init__(self, directory: Path, *peer_urls: str, refresh_seconds: float = 30) -> None:
        self.now = 100.0
        self.network = FakeNetwork()
        self.file = ClusterFile(directory)
        self.endpoints = MemberEndpoints(
            peer_urls,
            self.network.network(),
            self.file,
            failure_wait_seconds=5,
            refresh_seconds=refresh_seconds,
            clock=lambda: self.now,
            rng=Random(1),
        )

    def urls(self) -> list[str]:
        """Return the available URLs."""
        return sorted(endpoint.url for endpoint in self.endpoints.available())


async def test_endpoints_come_from_any_member_and_are_stored(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    stage = Stage(tmp_path, PEER_A)
    stage.network.serve(BOTH, PEER_A)
    await stage.endpoints.refresh()
    assert stage.urls() == [A, B, C]
    assert stage.file.read() == (PEER_A, PEER_B)
    await stage.endpoints.refresh()
    found = [line for line in caplog.messages if line.startswith("endpoints found")]
    assert len(found) == 1
    assert sorted(found[0].removeprefix("endpoints found [").removesuffix("]").split()) == [
        f'"{url}"' for url in (A, B, C)
    ]
    assert (
        f"updated peer urls in cluster file from [{PEER_A}] to [{PEER_A} {PEER_B}]"
        in caplog.messages
    )


async def test_endpoints_are_kept_if_no_member_responds(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Members may serve clients although their peer ports are unreachable."""
    stage = Stage(tmp_path, PEER_A)
    await stage.endpoints.refresh()
    await stage.endpoints.refresh()
    assert stage.urls() == []
    line = f"could not get cluster response from {PEER_A}: connection refused"
    assert caplog.messages == [line]
    stage.network.serve(BOTH, PEER_A)
    await stage.endpoints.refresh()
    stage.network.answers.clear()
    await stage.endpoints.refresh()
    assert stage.urls() == [A, B, C]
    assert caplog.messages.count(line) == 2


async def test_failed_endpoint_is_unavailable_for_a_while(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    stage = Stage(tmp_path, PEER_A)
    stage.network.serve(BOTH, PEER_A)
    await stage.endpoints.refresh()
    caplog.clear()
    caplog.set_level(logging.INFO)
    (endpoint,) = (endpoint for endpoint in stage.endpoints.available() if endpoint.url == A)
    stage.endpoints.failed(endpoint, "refused")
    assert stage.urls() == [B, C]
    await stage.endpoints.refresh()
    assert stage.urls() == [B, C]
    stage.now += 5
    assert stage.urls() == [A, B, C]
    stage.endpoints.failed(endpoint, "refused")
    stage.endpoints.succeeded(endpoint)
    stage.endpoints.succeeded(endpoint)
    assert stage.urls() == [A, B, C]
    stage.endpoints.failed(endpoint, "refused")
    assert stage.urls() == [B, C]
    failure = [f"failed to direct request to {A}: refused", f"marked endpoint {A} unavailable"]
    assert caplog.messages == [*failure, f"marked endpoint {A} available", *failure]


async def test_failed_endpoint_stays_unavailable_when_the_members_change(tmp_path: Path) -> None:
    stage = Stage(tmp_path, PEER_A)
    stage.endpoints.update([A])
    stage.endpoints.failed(stage.endpoints.available()[0], "refused")
    stage.endpoints.update([A, B])
    assert stage.urls() == [B]


async def test_known_peers_are_kept_if_no_reported_peer_url_is_valid(tmp_path: Path) -> None:
    stage = Stage(tmp_path, PEER_A)
    stage.network.serve(Membership(9, {1: Member(1, "a", ("http://a..b:1",), (A,))}), PEER_A)
    await stage.endpoints.refresh()
    assert (stage.endpoints.peer_urls, stage.file.read()) == ((PEER_A,), None)


async def test_invalid_urls_of_members_are_ignored(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    stage = Stage(tmp_path, PEER_A)
    peers = (PEER_A, "http://a..b:1")
    stage.network.serve(Membership(9, {1: Member(1, "a", peers, (A, "nonsense"))}), PEER_A)
    await stage.endpoints.refresh()
    assert stage.urls() == [A]
    assert ClusterFile(tmp_path).read() is None
    assert any(line.startswith("upstream URL invalid: ") for line in caplog.messages)
    stage.network.serve(Membership(9, {1: Member(1, "a", (PEER_A,))}), PEER_A)
    await stage.endpoints.refresh()
    assert stage.urls() == [A]


async def test_unwritable_cluster_file_only_causes_a_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / "proxy").write_text("in the way")
    stage = Stage(tmp_path, PEER_A)
    stage.network.serve(BOTH, PEER_A)
    await stage.endpoints.refresh()
    assert stage.urls() == [A, B, C]
    assert any(line.startswith("error on updating clusterfile") for line in caplog.messages)


async def test_refresh_is_more_frequent_without_endpoints(
    tmp_path: Path,
) -> None:
    stage = Stage(tmp_path, PEER_A)
    slept: list[float] = []

    async def sleep(seconds: float) -> None:
        slept.append(seconds)
        if len(slept) == 2:
            stage.network.serve(BOTH, PEER_A)
        if len(slept) == 4:
            raise asyncio.CancelledError

    with pytest.raises(asyncio.CancelledError):
        await stage.endpoints.run(sleep)
    assert slept == [1, 1, 30, 30]
