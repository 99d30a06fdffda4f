"""Go programs that never reopen a watch survive everything that pyetcd decides for itself."""

import json
import shutil
import subprocess
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from pyetcd.client import Client, RevisionCompacted
from scripts.harness.go_programs import build
from scripts.harness.processes import COMMAND, OTHER_SERVER, Cluster, wait_for
from scripts.harness.real_etcd import ETCD, ETCDCTL, needs_etcd
from tests.cluster.migration import call, run
from tests.pyetcd.backup.archive.machines import ctl

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not shutil.which("go"), reason="needs Go, to build a program"),
    pytest.mark.skipif(OTHER_SERVER, reason="replaces etcd with pyetcd"),
    needs_etcd,
]

# This quota limits the history to 16 MiB.
SERVER = [*COMMAND, f"--quota-backend-bytes={64 << 20}"]


class Subscribers:
    """Go programs, each with a folder of its own, and the writes that put them to the test."""

    def __init__(self, cluster: Cluster, password: str, stack: ExitStack) -> None:
        self._cluster, self._password, self._stack = cluster, password, stack
        self._program = build("subscriber", cluster.directory)
        self._processes: dict[str, subprocess.Popen] = {}

    def add(self, folder: str) -> None:
        """Start one more program, and then write more than the history can hold."""
        login = ["root" if self._password else "", self._password]
        urls = [member.client_url for member in self._cluster.members]
        with self._output(folder).open("w") as output:
            command = [self._program, folder, *login, *urls]
            process = subprocess.Popen(command, stdout=output, stderr=output)
        self._processes[folder] = self._stack.enter_context(process)
        self._stack.callback(process.kill)
        self._expect(folder, "watching")
        with self._client() as client:
            for _ in range(20):
                client.put("busy", "x" * 1_000_000)
            self._idle_revision = client.get("busy").mod_revision - 18

    def wait_compacted(self) -> None:
        def is_compacted() -> bool:
            try:
                client.get("busy", revision=self._idle_revision)
            except RevisionCompacted:
                return True
            return False

        with self._client() as client:
            wait_for(is_compacted, 60, "a compaction")

    def require_current(self, step: str) -> None:
        """Check that both watches of every program still receive changes."""
        with self._client() as client:
            for folder in self._processes:
                client.put(f"{folder}/config/{step}", "")
                client.put(f"{folder}/hosts/{step}", json.dumps({"Addr": f"{step}:80"}))
                self._expect(folder, f"PUT {folder}/config/{step}")
                self._expect(folder, f"resolved {step}:80")

    def _client(self) -> Client:
        login = {"username": "root", "password": self._password} if self._password else {}
        return Client(self._cluster.members[0].client_url, timeout_seconds=60, **login)

    def _output(self, folder: str) -> Path:
        return self._cluster.directory / f"{folder}.out"

    def _expect(self, folder: str, line: str) -> None:
        def is_printed() -> bool:
            assert self._processes[folder].poll() is None, self._output(folder).read_text()
            return line in self._output(folder).read_text().splitlines()

        # The longest delay between gRPC's attempts to connect is about 140 seconds.
        wait_for(is_printed, 180, f"{folder} to print {line!r}")


@pytest.mark.parametrize("password", ["", "secret"])
def test_watches_survive_a_takeover_a_move_and_a_restart(tmp_path: Path, password: str) -> None:
    cluster = Cluster(tmp_path, flags=["--bcrypt-cost=4"], command=SERVER)
    first = cluster.members[0]
    with ExitStack() as stack:
        for member in cluster.members:
            stack.enter_context(closing(member))
        subscribers = Subscribers(cluster, password, stack)
        etcdctl = [ETCDCTL, f"--endpoints={first.client_url}"]
        first.set_cluster([first], "new", cluster.token, cluster.flags)
        first.command = [str(ETCD)]
        first.start()
        first.wait_serving()
        if password:
            call(first, "auth/user/add", name="root", password=password)
            call(first, "auth/user/grant", user="root", role="root")
            call(first, "auth/enable")
            etcdctl.append(f"--user=root:{password}")

        subscribers.add("before-takeover")
        first.kill()  # etcd's own shutdown can cancel watches.
        first.command = [*SERVER, "--take-over-data-dir"]
        first.start()
        first.wait_serving()
        subscribers.wait_compacted()
        subscribers.require_current("takeover")

        subscribers.add("before-move")
        subscribers.wait_compacted()
        run(*etcdctl, "snapshot", "save", tmp_path / "snapshot.db")
        first.terminate()
        shutil.rmtree(first.data_dir)
        peers = ",".join(f"{member.name}={member.peer_url}" for member in cluster.members)
        for member in cluster.members:
            restored = ctl(
                *("snapshot", "restore", str(tmp_path / "snapshot.db"), "--bump-revision=0"),
                f"--name={member.name}",
                f"--data-dir={member.data_dir}",
                f"--initial-cluster={peers}",
            )
            assert restored.status == 0, restored
        first.set_cluster(cluster.members, "new", cluster.token, cluster.flags)
        cluster.start()
        subscribers.require_current("move")

        subscribers.add("before-restart")
        subscribers.wait_compacted()
        for member in cluster.members:
            member.process.terminate()
        for member in cluster.members:
            member.wait_exit()
        cluster.start()
        subscribers.require_current("restart")
