"""While anything outside the Raft log and the quorum refuses or hangs, a member keeps serving.

Its resources level off, `health` says what is wrong, and it recovers automatically. Add a row to
`DEPENDENCIES` for everything else that a member comes to depend on.
"""

import sys
import threading
import time
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple
from xmlrpc.client import ServerProxy

import pytest

from pyetcd.testing.certificates import Authority
from scripts.harness.processes import (
    IMPORT_PATH,
    OTHER_SERVER,
    WAIT_SECONDS,
    Cluster,
    free_port,
    wait_for,
)
from tests.cluster.probed_member import RETRY_SECONDS
from tests.pyetcd.backup.archive.s3_stand_in import Request, Response, StandIn, error
from tests.pyetcd.base.certificates.helpers import crl

pytestmark = [pytest.mark.slow, pytest.mark.skipif(OTHER_SERVER, reason="runs pyetcd's modules")]

# The number of retry intervals between two measurements
RETRIES = 10
# The growth between two measurements that is not a leak.
ALLOWED = {"garbage": 20, "objects": 300, "threads": 0, "files": 0, "log": 5, "bucket": 3}
# boto3 leaves small reference cycles after each request, but a whole client is far larger.
ALLOWED_WITH_S3 = ALLOWED | {"garbage": 2000}


class Site:
    """A cluster of three. The first member has the faults, and the last is known by a host name."""

    def __init__(self, directory: Path, store: StandIn, *, uses_s3: bool) -> None:
        self.directory, self.store, self._roles = directory, store, count()
        self._allowed = ALLOWED_WITH_S3 if uses_s3 else ALLOWED
        self.cluster = Cluster(directory, size=1 if uses_s3 else 3)
        self.member, self.peer = self.cluster.members[0], self.cluster.members[-1]
        self.peer.peer_url = self.peer.peer_url.replace("127.0.0.1", "localhost")
        for member in self.cluster.members:
            member.set_cluster(self.cluster.members, "new", "test", ["--election-timeout=5000"])
        for name in ("tls", "backups"):
            (directory / name).mkdir()
        authority = Authority(directory / "tls")
        cert, key = authority.issue("member")
        (directory / "crl").write_bytes(crl())
        port = free_port()
        self.probe: Any = ServerProxy(f"http://127.0.0.1:{port}")
        self.member.command = [sys.executable, "-m", "tests.cluster.probed_member", str(port)]
        self.member.flags += [
            f"--listen-client-urls={self.member.client_url},https://127.0.0.1:{free_port()}",
            f"--cert-file={cert}",
            f"--key-file={key}",
            f"--trusted-ca-file={authority.path}",
            f"--client-crl-file={directory}/crl",
            f"--log-outputs=stderr,{directory}/log",
            "--audit-log",
            f"--audit-log-output={directory}/audit",
            f"--backup-dir={'s3://backups' if uses_s3 else directory / 'backups'}",
            "--backup-interval=1s",
            "--backup-changes-interval=100ms",
            "--max-backups=2",
        ]
        self.member.environment = {
            "PYTHONPATH": IMPORT_PATH,
            "AWS_ENDPOINT_URL": store.url,
            "AWS_ACCESS_KEY_ID": "test",
            "AWS_SECRET_ACCESS_KEY": "test",
            "AWS_EC2_METADATA_DISABLED": "true",
            "no_proxy": "*",
        }

    def serve(self) -> None:
        """Make a change that is logged, audited and backed up."""
        role = {"name": f"role{next(self._roles)}"}
        assert self.member.request("POST", "/v3/auth/role/add", body=role).status == 200

    def issues(self) -> set[str]:
        verdict = self.member.request("GET", "/health/cluster").json()
        return {issue["check"] for issue in verdict["issues"]}

    def usage(self) -> dict[str, int]:
        stored = {"log": self.member.log.count("\n"), "bucket": len(self.store.objects)}
        return self.probe.usage() | stored

    def excess_growth(self) -> dict[str, int]:
        before = self.usage() | {"garbage": 0}
        time.sleep(RETRIES * RETRY_SECONDS)
        growth = {name: amount - before[name] for name, amount in self.usage().items()}
        return {name: amount for name, amount in growth.items() if amount > self._allowed[name]}

    # The faults

    @contextmanager
    def files(self, name: str, hangs: bool) -> Iterator[None]:
        self.probe.damage([str(self.directory / name)], hangs)
        if hangs and name == "backups":
            self.probe.shorten_timeout()
        yield
        self.probe.repair()

    @contextmanager
    def bucket(self, methods: str, hangs: bool) -> Iterator[None]:
        repaired = threading.Event()

        def disturb(request: Request, response: Response) -> Response:
            if request.method not in methods or repaired.wait(None if hangs else 0):
                return response
            return error(403, "AccessDenied")

        self.store.disturb = disturb
        if hangs and "GET" in methods:
            self.probe.shorten_timeout()
        try:
            yield
        finally:
            repaired.set()
        self.probe.repair()

    @contextmanager
    def lost_peer(self, _: str, hangs: bool) -> Iterator[None]:
        def leads() -> bool:
            return self.member.is_leader() or self.cluster.move_leader(self.member)

        wait_for(leads, WAIT_SECONDS, "the first member to lead")
        (self.peer.stop if hangs else self.peer.kill)()
        yield
        (self.peer.cont if hangs else self.peer.start)()

    @contextmanager
    def dns(self, host: str, hangs: bool) -> Iterator[None]:
        self.probe.damage([host], hangs)
        with self.lost_peer(host, hangs=False):  # An open connection needs no lookups.
            yield
        self.probe.repair()


class Dependency(NamedTuple):
    name: str
    fault: Callable[[Site, str, bool], AbstractContextManager[None]]
    target: str
    # The checks of `health` that report a refusal and a hang
    refusing: str
    hanging: str


DEPENDENCIES = (
    Dependency("stderr", Site.files, "infra0.log", "log", "log"),
    Dependency("the log file", Site.files, "log", "log", "log"),
    Dependency("the audit log", Site.files, "audit", "audit_log", "audit_log"),
    Dependency("the certificates", Site.files, "tls", "certificate_reload", "certificate_reload"),
    Dependency("the CRL", Site.files, "crl", "crl_unusable", "certificate_reload"),
    Dependency("the backup directory", Site.files, "backups", "backup", "backup"),
    Dependency("a peer", Site.lost_peer, "", "member_down", "member_down"),
    Dependency("DNS", Site.dns, "localhost", "member_down", "member_down"),
    Dependency("S3", Site.bucket, "GET PUT DELETE", "backup", "backup"),
    Dependency("uploads to S3", Site.bucket, "PUT", "backup", "backup"),
    Dependency("deletions from S3", Site.bucket, "DELETE", "backup_space", "backup"),
)


def check(site: Site, dependency: Dependency, *, hangs: bool) -> None:
    case = f"{'a hang' if hangs else 'a refusal'} of {dependency.name}"
    issue = dependency.hanging if hangs else dependency.refusing
    with dependency.fault(site, dependency.target, hangs):
        site.serve()
        wait_for(lambda: issue in site.issues(), WAIT_SECONDS, f"health to report {case}")
        # A leak shows in every measurement, but a job that happens to be running only in some.
        for _ in range(20):
            if not (excess := site.excess_growth()):
                break
        assert not excess, case
        site.serve()
    remaining = {issue, "link_relayed"}
    wait_for(lambda: not remaining & site.issues(), WAIT_SECONDS, f"the recovery from {case}")
    blocking = site.probe.blocking_calls()
    assert not blocking, f"the event loop accessed {blocking} before the end of {case}"


@pytest.mark.parametrize("uses_s3", [False, True], ids=["directory", "s3"])
def test_member_outlasts_each_failing_dependency(tmp_path: Path, uses_s3: bool) -> None:
    if uses_s3:
        pytest.importorskip("boto3")
    with closing(StandIn()) as store, (site := Site(tmp_path, store, uses_s3=uses_s3)).cluster:
        wait_for(lambda: "saved the backup" in site.member.log, WAIT_SECONDS, "the first backup")
        site.probe.blocking_calls()  # A member may block until it starts serving.
        # These requests need files that a member loads on demand.
        for path in ("/metrics", "/ui/"):
            assert site.member.request("GET", path).status == 200
        file = {"content": b64encode(b"key: value").decode()}
        assert site.member.request("POST", "/ui/keys/parse", body=file).status == 200
        for dependency in DEPENDENCIES:
            if (dependency.fault is Site.bucket) == uses_s3:
                check(site, dependency, hangs=False)
                check(site, dependency, hangs=True)
        site.probe.leak()
        wait_for(site.probe.is_leak_collected, WAIT_SECONDS, "a full collection")
        # Not even a hang of every file outside the data directory prevents a clean exit.
        site.probe.damage(
            [str(path) for path in tmp_path.iterdir() if path.suffix != ".etcd"], True
        )
        site.serve()
        site.member.terminate()
