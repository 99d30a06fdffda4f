"""Servers and `etcd.client` keep working whatever a test does to its own process."""

import os
import shutil
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from unittest import mock

import pytest

from pyetcd.testing import Cluster, Server
from pyetcd.testing.certificates import certificates
from pyetcd.testing.network import Port
from tests.pyetcd.client.v3.servers import SERVERS, command_of
from tests.pyetcd.testing.calls import SECONDS, put_v2

Patch = Callable[[], AbstractContextManager[object]]

CLOCKS = ("time", "time_ns", "monotonic", "monotonic_ns", "perf_counter", "perf_counter_ns")


def freezegun(moment: str, **options: object) -> AbstractContextManager[object]:
    import freezegun

    return freezegun.freeze_time(moment, **options)


def time_machine(year: int) -> AbstractContextManager[object]:
    import time_machine

    return time_machine.travel(datetime(year, 1, 1, tzinfo=UTC), tick=False)


@contextmanager
def mocked_time() -> Iterator[None]:
    with ExitStack() as patches:
        for name in (*CLOCKS, "sleep"):
            patches.enter_context(mock.patch(f"time.{name}"))
        yield


@contextmanager
def mocked_http() -> Iterator[None]:
    import responses
    import respx

    with responses.RequestsMock(), respx.mock():
        yield


def slow(patch: Patch, name: str) -> object:
    return pytest.param(patch, id=name, marks=pytest.mark.slow)


@pytest.mark.parametrize(
    "patch",
    [
        slow(partial(freezegun, "2024-01-01"), "freezegun"),
        slow(partial(freezegun, "1960-01-01", auto_tick_seconds=3600), "freezegun ticking"),
        pytest.param(partial(time_machine, 1960), id="time-machine 1960"),
        pytest.param(partial(time_machine, 2999), id="time-machine 2999"),
        pytest.param(mocked_time, id="mock"),
        slow(mocked_http, "responses and respx"),
    ],
)
def test_lock_and_ttl_outlast_a_patch(patch: Patch) -> None:
    with Server() as etcd, etcd.client.lock("l", ttl_seconds=600) as lock:
        etcd.client.put("session", "alice", ttl_seconds=300)
        with patch():
            etcd.client.put("k", "v")
            put_v2(etcd, "k", "v", ttl=5)
            assert lock.is_held
            etcd.advance(100)
            with Server() as other:
                other.client.put("k", "v", ttl_seconds=5)
                other.advance(5)
                assert other.client.get("k") is None
        assert etcd.client.get_value("session") == b"alice"
        etcd.advance(200)
        assert etcd.client.get("session") is None


@pytest.mark.slow
def test_timers_run_in_frozen_time_and_never_read_a_patched_clock() -> None:
    """A call from our threads would also use up the `side_effect` of a test's mock."""
    callers = set()

    def frozen() -> int:
        callers.add(sys._getframe(1).f_globals["__name__"])
        return 1

    with (
        mock.patch.multiple(time, **dict.fromkeys((*CLOCKS, "sleep"), frozen)),
        Cluster(3) as cluster,
    ):
        cluster.leader.kill()
        client = cluster.leader.client
        with client.lock("l"), client.watch("k", wait_seconds=SECONDS) as events:
            client.put("k", "v", ttl_seconds=1)
            assert [next(events).is_deletion for _ in range(2)] == [False, True]
        for page in ("metrics", "health"):
            urllib.request.urlopen(f"{cluster.leader.url}/{page}").close()
    # Log records are dated by the test's clock.
    assert callers <= {"logging"}


@pytest.mark.slow
@pytest.mark.parametrize("server", SERVERS)
def test_server_restarts_in_another_directory_and_environment(
    server: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    flags = []
    for flag in certificates().flags:
        name, _, path = flag.partition("=")
        flags.append(f"{name}={Path(shutil.copy(path, tmp_path)).name}")
    monkeypatch.chdir(tmp_path)
    quick = "--heartbeat-interval=10", "--election-timeout=100", "--bcrypt-cost=4"
    with Server(*flags, *quick, command=command_of(server)) as etcd, ExitStack() as closing:
        closing.callback((unused := Port()).close)
        monkeypatch.chdir(tmp_path.parent)
        variables = {"ETCD_NAME": "other", "https_proxy": f"http://{unused.address}"}
        closing.enter_context(mock.patch.dict(os.environ, variables, clear=True))
        monkeypatch.setattr(urllib.request, "_opener", None)
        etcd.kill()
        etcd.start()
        etcd.enable_auth("secret")
        etcd.client.put("k", "v")
