"""What a new user does on a laptop. Nothing here depends on the system or on its speed."""

import asyncio
import ctypes
import shutil
import subprocess
import sys
import sysconfig
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest

import raft
from pyetcd import embed
from pyetcd.client import AsyncClient, Client, ClientError, tls_context
from pyetcd.playground.cluster import Cluster
from pyetcd.playground.layout import NAMES, Ports, data_path, is_in_use, log_path, url
from pyetcd.testing.certificates import certificates
from pyetcd.testing.network import Port
from raft.objects import Counter, Objects

# Text mode would change the line ends, and stop at the Ctrl-Z.
VALUE = b"a\nb\r\nc\x1a\xff"
# These are below the ports that other tests use.
PORTS = Ports(5579)
SECONDS = 300
# If a process is killed during `select`, Wine can keep its ports open until Wine itself exits.
KILL_FREES_PORTS = sys.platform != "win32" or not hasattr(ctypes.windll.ntdll, "wine_get_version")


class MovedPorts(Ports):
    """The members listen on other ports, but their peers reach them at the same URLs."""

    def client(self, name: str) -> int:
        return super().client(name) + 10

    def advertised_peer(self, name: str) -> int:
        return Ports(self.base).advertised_peer(name)


@pytest.fixture(autouse=True)
def awkward_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    directory = tmp_path / "Zoë's 文件"
    directory.mkdir()
    monkeypatch.chdir(directory)


@pytest.fixture
def long_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    # Under Wine on a busy machine, a single message can take seconds.
    monkeypatch.setenv("ETCD_HEARTBEAT_INTERVAL", "500")
    monkeypatch.setenv("ETCD_ELECTION_TIMEOUT", "5000")
    for name in ("ETCDCTL_DIAL_TIMEOUT", "ETCDCTL_COMMAND_TIMEOUT"):
        monkeypatch.setenv(name, "60s")


def installed(program: str) -> str:
    return shutil.which(program, path=sysconfig.get_path("scripts"))


def run(program: str, *arguments: str, stdin: bytes = b"") -> bytes:
    return subprocess.check_output([installed(program), *arguments], input=stdin)


def eventually[T](attempt: Callable[[], T]) -> T:
    """Return the first true result. On a busy machine, any request can run into an election."""
    deadline = time.monotonic() + SECONDS
    while True:
        try:
            result = attempt()
            assert result
            return result
        except AssertionError, ClientError, subprocess.CalledProcessError:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.2)


def is_closing(port: int) -> bool:
    """Return whether the system has yet to close this port of a killed process."""
    return KILL_FREES_PORTS and is_in_use(port)


def is_unlocked(name: str) -> bool:
    storage = raft.StorageConfig(data_path(name))
    try:
        with raft.lock_storage(storage):
            return True
    except raft.RaftError:
        return False


def has_stopped(name: str) -> bool:
    ports = PORTS.client(name), PORTS.real_peer(name)
    return is_unlocked(name) and not any(map(is_closing, ports))


@contextmanager
def playground() -> Iterator[None]:
    command = [installed("pyetcd"), "playground", f"--base-port={PORTS.base}"]
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as process:
        try:
            printed = ""
            while "Press Ctrl-C" not in printed:
                line = process.stdout.readline()
                assert line, f"the playground exited with {process.wait(SECONDS)}:\n{printed}"
                printed += line.decode(errors="replace")
            yield
        finally:
            process.kill()
            for log in filter(Path.exists, map(log_path, NAMES)):
                sys.stdout.write(log.read_text("utf-8")[-3000:])  # shown after a failure
    eventually(lambda: all(map(has_stopped, NAMES)) and not is_closing(PORTS.ui))


def request[T](port: int, action: Callable[[Client], T]) -> T:
    with Client(url(port), timeout_seconds=60) as client:
        return eventually(lambda: action(client))


def write(ports: Ports) -> None:
    request(ports.client("infra0"), lambda client: client.put("key", VALUE))


def read_everywhere(ports: Ports) -> list[bytes]:
    return [request(ports.client(name), lambda client: client.get_value("key")) for name in NAMES]


@pytest.mark.usefixtures("long_timeouts")
def test_write_survives_a_killed_member_of_the_playground() -> None:
    first, second, _ = (f"--endpoints={url(PORTS.client(name))}" for name in NAMES)
    with playground():
        eventually(lambda: run("pyetcdctl", first, "put", "key", stdin=VALUE))
        run("pyetcd", "playground", "kill", "infra0")
        eventually(lambda: has_stopped("infra0"))
        printed = eventually(lambda: run("pyetcdctl", second, "get", "key", "--print-value-only"))
        assert printed == VALUE + b"\n"
    warnings = log_path("infra0").read_bytes().count(b"use Windows only for development")
    assert warnings == (sys.platform == "win32")
    if KILL_FREES_PORTS:
        with playground():
            assert read_everywhere(PORTS) == [VALUE] * 3


@pytest.mark.usefixtures("long_timeouts")
def test_write_survives_killing_all_members() -> None:
    async def run_and_kill[T](ports: Ports, action: Callable[[Ports], T]) -> T:
        cluster = Cluster(ports)
        try:
            await cluster.launch()
            await asyncio.gather(*map(cluster.wait_ready, NAMES))
            result = await asyncio.to_thread(action, ports)
            await asyncio.gather(*(cluster.change(name, "kill") for name in NAMES))
            return result
        finally:
            await cluster.stop()

    base = PORTS.base + 100
    with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
        runner.run(run_and_kill(Ports(base), write))
        eventually(lambda: all(map(is_unlocked, NAMES)))
        assert runner.run(run_and_kill(MovedPorts(base), read_everywhere)) == [VALUE] * 3


def test_fixture(etcd) -> None:
    eventually(lambda: etcd.client.put("key", VALUE))
    assert eventually(lambda: etcd.client.get_value("key")) == VALUE


def test_script_of_the_lab() -> None:
    command = [sys.executable, "-m", "raft.lab", "run", "figure_3_7"]
    assert b"leader" in subprocess.check_output(command, input=b"")


def test_embedded_member_with_tls_is_backed_up_and_restored() -> None:
    async def serve[T](directory: str, action: Callable[[Client], T], *flags: str) -> T:
        with closing(Port()) as port, closing(Port()) as peer:
            endpoint = f"https://{port.address}"
            async with embed.Server(
                f"--data-dir={directory}",
                f"--listen-client-urls={endpoint}",
                f"--advertise-client-urls={endpoint}",
                f"--listen-peer-urls=http://{peer.address}",
                *certificates().flags,
                *flags,
            ) as member:
                await member.wait_ready()
                with Client(endpoint, tls=tls_context(ca_file=certificates().ca_file)) as client:
                    return await asyncio.to_thread(eventually, lambda: action(client))

    Path("backups").mkdir()
    asyncio.run(serve("old", lambda client: client.put("key", VALUE)))
    asyncio.run(serve("old", lambda _: any(Path("backups").glob("*.db")), "--backup-dir=backups"))
    run("pyetcdctl", "snapshot", "restore", "backups", "--data-dir=new")
    assert asyncio.run(serve("new", lambda client: client.get_value("key"))) == VALUE


@pytest.mark.asyncio
async def test_embedded_cluster_serves_an_async_client() -> None:
    with ExitStack() as reserved:
        urls = [f"http://{reserved.enter_context(closing(Port())).address}" for _ in range(4)]
        members = [
            embed.Server(
                f"--name={name}",
                "--data-dir=memory:",
                f"--listen-client-urls={endpoint}",
                f"--advertise-client-urls={endpoint}",
                f"--listen-peer-urls={peer}",
                f"--initial-advertise-peer-urls={peer}",
                f"--initial-cluster=a={urls[1]},b={urls[3]}",
                "--heartbeat-interval=500",
                "--election-timeout=5000",
            )
            for name, endpoint, peer in (("a", *urls[:2]), ("b", *urls[2:]))
        ]
        async with members[0], members[1], AsyncClient(urls[0], timeout_seconds=SECONDS) as client:
            await members[0].wait_ready()
            await client.put("key", VALUE)
            assert repr(await client.get_value("key")) == repr(VALUE)  # not a bytearray


def test_raft_server_restarts_and_is_restored() -> None:
    async def count(directory: str, own: str, backup: str | None = None) -> int:
        options = {"founders": {1: own}, "backup": backup, "timeout_seconds": SECONDS}
        async with raft.Server(1, Objects(), directory, own, **options) as server:
            total = await Counter(server, "visits").add(1)
            await server.save_snapshot(copy_to="backup")
            return total

    with closing(Port()) as port:
        own = f"http://{port.address}"
        assert asyncio.run(count("old", own)) == 1
        assert asyncio.run(count("old", own)) == 2
        assert asyncio.run(count("new", own, "backup")) == 3
