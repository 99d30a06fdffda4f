"""A program learns how its member ended, and finds its data again."""

import asyncio
import gc
import os
import subprocess
import sys
import threading
import weakref
from contextlib import suppress
from itertools import count
from pathlib import Path

import pytest

from pyetcd.client import Unavailable
from pyetcd.client.v2 import Client
from pyetcd.config import ConfigError
from pyetcd.embed import MemberRemoved, Server
from pyetcd.server.apply import Applier
from raft import DiskStorage
from scripts.harness.processes import free_port, port_is_free
from tests.support.polling import until

pytestmark = pytest.mark.asyncio


def flags(directory: Path, ports: dict[str, int], name: str) -> tuple[str, list[str]]:
    """Return the URL for clients, and the flags of one member; `ports` are those for peers."""
    url = f"http://127.0.0.1:{free_port()}"
    peer_url = f"http://127.0.0.1:{ports[name]}"
    cluster = ",".join(f"{member}=http://127.0.0.1:{port}" for member, port in ports.items())
    return url, [
        f"--name={name}",
        f"--data-dir={directory / name}",
        f"--initial-cluster={cluster}",
        f"--initial-advertise-peer-urls={peer_url}",
        f"--listen-peer-urls={peer_url}",
        f"--listen-client-urls={url}",
        f"--advertise-client-urls={url}",
    ]


async def test_embedded_member_keeps_its_data(tmp_path: Path) -> None:
    url, own = flags(tmp_path, {"a": free_port()}, "a")
    async with Server(*own) as etcd, Client(url) as client:
        closed = asyncio.ensure_future(etcd.wait_closed())
        await client.set("/k", "v")
        assert not closed.done()
    await closed
    async with Server(*own), Client(url) as client:
        assert (await client.get("/k")).node.value == "v"


async def test_member_keeps_its_directory_after_chdir(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def snapshots() -> set[Path]:
        return set(tmp_path.glob("data/a/member/snap/*.snap"))

    monkeypatch.chdir(tmp_path)
    url, own = flags(Path("data"), {"a": free_port()}, "a")
    async with Server(*own, "--snapshot-count=1"), Client(url) as client:
        monkeypatch.chdir("/")
        old = snapshots()
        for _ in range(3):
            await client.set("/k", "v")
        await until(lambda: snapshots() - old)
        assert (await client.get("/k")).node.value == "v"


async def test_flags_without_effect_when_embedded_are_reported(
    caplog: pytest.LogCaptureFixture,
) -> None:
    Server("-data-dir=memory:", "-log-level=warn", "-max-request-bytes=0", "-metrics=extensive")
    warnings = [record.getMessage() for record in caplog.records]
    assert "--log-level has no effect, because this program configures its loggers" in warnings
    assert "--metrics has no effect: /metrics always has all metrics" in warnings
    with pytest.raises(ConfigError, match="does not support --proxy"):
        Server("-proxy=on")


async def test_program_waits_for_a_quorum(tmp_path: Path) -> None:
    ports = {name: free_port() for name in "abc"}
    url, first = flags(tmp_path, ports, "a")
    _, second = flags(tmp_path, ports, "b")
    async with Server(*first) as etcd, Client(url) as client:
        ready = asyncio.ensure_future(etcd.wait_ready())
        # A member that starts later and needs no other shows that there has been enough time.
        alone_url, alone = flags(tmp_path, {"d": free_port()}, "d")
        async with Server(*alone) as control, Client(alone_url) as other:
            await control.wait_ready()
            await other.set("/k", "v")
        assert not ready.done()
        async with Server(*second):
            await asyncio.wait_for(ready, 20)
            await client.set("/k", "v")


@pytest.mark.slow
@pytest.mark.every_build
async def test_program_learns_that_its_member_was_removed(tmp_path: Path) -> None:
    ports = {"a": free_port(), "b": free_port()}
    url, first = flags(tmp_path, ports, "a")
    _, second = flags(tmp_path, ports, "b")
    async with Server(*first), Server(*second) as leaving, Client(url) as client:
        members = {member.name: member.id for member in await client.members.list()}
        await client.members.remove(members["b"])
        with pytest.raises(MemberRemoved, match="b was removed"):
            await asyncio.wait_for(leaving.wait_closed(), 20)


def fail(*_: object) -> None:
    raise AssertionError("a bug")


@pytest.mark.sources_only("a method of the applier is replaced")
async def test_program_and_its_clients_receive_the_error_of_a_member(tmp_path: Path) -> None:
    url, own = flags(tmp_path, {"a": free_port()}, "a")
    async with Server(*own) as etcd, Client(url) as client:
        await client.set("/k", "v")
        watching = asyncio.ensure_future(client.wait("/k"))
        etcd._member.server.applier.apply = fail  # type: ignore[method-assign]
        with pytest.raises(Unavailable, match="has failed: a bug"):
            await client.set("/k", "v")
        with pytest.raises(AssertionError, match="a bug"):
            await asyncio.wait_for(etcd.wait_closed(), 20)
        # The member has closed all connections when this one has ended.
        with suppress(Unavailable):  # It returns None if the response had begun.
            await watching
        for quorum in (False, True):
            with pytest.raises(Unavailable, match="has failed: a bug"):
                await client.get("/k", quorum=quorum)


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.sources_only("methods are replaced")
@pytest.mark.parametrize("owner", [Applier, DiskStorage])
async def test_failed_start_raises_its_reason_and_leaves_nothing_behind(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, owner: type
) -> None:
    """The log cannot be applied, or the disk fails."""
    url, own = flags(tmp_path, {"a": free_port()}, "a")
    async with Server(*own), Client(url) as client:
        await client.set("/k", "v")
    # Servers of other tests may run in this process, too.
    threads, files = set(threading.enumerate()), len(os.listdir("/dev/fd"))
    with monkeypatch.context() as patch:
        patch.setattr(owner, "apply" if owner is Applier else "write_blocking", fail)
        with pytest.raises(AssertionError, match="a bug"):
            await asyncio.wait_for(Server(*own).__aenter__(), 20)
    assert len(os.listdir("/dev/fd")) <= files
    # asyncio keeps the threads of its executor.
    left = [thread.name for thread in threading.enumerate() if thread not in threads]
    assert [name for name in left if not name.startswith("asyncio")] == []
    async with Server(*own), Client(url) as client:
        assert (await client.get("/k")).node.value == "v"


async def test_start_with_missing_token_key_leaves_nothing_behind(tmp_path: Path) -> None:
    _, own = flags(tmp_path, {"a": free_port()}, "a")
    threads = set(threading.enumerate())
    with pytest.raises(FileNotFoundError):
        await Server(
            *own, f"--auth-token=jwt,sign-method=HS256,priv-key={tmp_path}/no"
        ).__aenter__()
    assert set(threading.enumerate()) <= threads
    assert os.listdir(tmp_path) == []


async def test_cancelled_start_closes_all_ports(tmp_path: Path) -> None:
    """However far the start has come."""
    ports = {"a": free_port(), "b": free_port()}
    _, own = flags(tmp_path, ports, "a")
    files = len(os.listdir("/dev/fd"))
    for turns in count():
        start = asyncio.ensure_future(Server(*own).__aenter__())
        for _ in range(turns):
            await asyncio.sleep(0)
        start.cancel()
        await asyncio.wait([start])
        if not start.cancelled():
            break
        assert len(os.listdir("/dev/fd")) <= files
    await start.result().__aexit__()
    assert turns > 5


@pytest.mark.slow
@pytest.mark.sources_only("compiled classes have no weak references")
async def test_stopped_member_is_freed(tmp_path: Path) -> None:
    _, own = flags(tmp_path, {"a": free_port()}, "a")
    async with Server(*own, "--data-dir=memory:") as etcd:
        member = weakref.ref(etcd._member.server)
    del etcd
    async with asyncio.timeout(10):
        # The callbacks of its last moments still refer to it.
        while member() is not None:
            await asyncio.sleep(0.01)
            gc.collect()


@pytest.mark.slow
async def test_cancelled_exit_frees_the_ports_at_once(tmp_path: Path) -> None:
    peer_port = free_port()
    url, own = flags(tmp_path, {"a": peer_port}, "a")
    client_port = int(url.rpartition(":")[2])
    is_running = asyncio.Event()

    async def program() -> None:
        async with Server(*own):
            is_running.set()
            await asyncio.Future()

    async with Client(url) as client:
        task = asyncio.create_task(program())
        await is_running.wait()
        await client.set("/k", "v")  # An open connection makes a graceful exit wait.
        task.cancel()
        await until(lambda: port_is_free(client_port))
        task.cancel()
        await asyncio.wait([task])
        assert task.cancelled()
        assert port_is_free(peer_port)
    async with Server(*own), Client(url) as client:
        assert (await client.get("/k")).node.value == "v"


async def test_invalid_flag_of_an_embedded_member_is_rejected() -> None:
    with pytest.raises(ConfigError, match="max-txn-ops"):
        Server("--max-txn-ops=many")


OUTLIVING = """
import asyncio, atexit, sys, threading
from pyetcd.client import Client
from pyetcd.embed import Server
from pyetcd.testing import Server as Fixture

def use(url):
    with Client(url, timeout_seconds=60) as client:
        client.user_add("ann", "secret")
        for number in range(20):
            client.put("key", str(number))
        print(client.get("key").value.decode())

async def main():
    async with Server("--snapshot-count=5", *sys.argv[2:]) as etcd:
        await etcd.wait_ready()
        user = threading.Thread(target=use, args=[sys.argv[1]])
        user.start()
        while user.is_alive():
            await asyncio.sleep(0.01)
    async with Fixture():
        pass

def work():
    threading.main_thread().join()
    import boto3.s3.inject  # as the first backup to S3 does
    asyncio.run(main())
    use(fixture.url)

fixture = Fixture()
fixture.start()
atexit.register(fixture.close)
threading.Thread(target=work).start()
"""


@pytest.mark.slow
async def test_members_work_after_the_main_thread_has_returned(tmp_path):
    url, arguments = flags(tmp_path, {"a": free_port()}, "a")
    command = [sys.executable, "-c", OUTLIVING, url, *arguments]
    done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
    assert "Traceback" not in done.stderr
    assert done.stdout == "19\n19\n"
    assert list((tmp_path / "a" / "member" / "snap").glob("*.snap"))
