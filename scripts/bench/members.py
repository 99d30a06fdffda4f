"""Starts members of pyetcd or etcd, and tells what they use."""

import os
import ssl
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from pyetcd.client import tls_context
from pyetcd.testing.certificates import Authority
from pyetcd.testing.gateway import member_and_leader
from pyetcd.version import IS_COMPILED
from scripts.bench.client_libraries import Target
from scripts.bench.load import Address
from scripts.harness.credentials import Credentials
from scripts.harness.init_cluster import InitCluster
from scripts.harness.processes import (
    COMMAND,
    OTHER_SERVER,
    START_SECONDS,
    Cluster,
    Member,
    wait_for,
)

CHECKOUT: Final = Path(__file__).resolve().parents[2]


def builds() -> dict[str, list[str]]:
    """Return the command of the installed pyetcd; if it is compiled, also that of the sources."""
    if OTHER_SERVER:
        return {"pyetcd": COMMAND}
    if not IS_COMPILED:
        return {"uncompiled": COMMAND}
    return {"compiled": COMMAND, "uncompiled": ["env", f"PYTHONPATH={CHECKOUT}", *COMMAND]}


@contextmanager
def new_cluster(command: list[str], size: int = 1) -> Iterator[Cluster]:
    """Yield a cluster with empty data directories. It is not started yet."""
    with tempfile.TemporaryDirectory(prefix="bench-") as directory:
        cluster = Cluster(Path(directory), size=size, command=command)
        try:
            yield cluster
        except BaseException as error:
            error.add_note("\n".join(member.log_end() for member in cluster.members))
            raise
        finally:
            for member in cluster.members:
                member.close()


@contextmanager
def running_cluster(command: list[str], size: int = 1) -> Iterator[Cluster]:
    """Yield a new cluster when it serves."""
    with new_cluster(command, size) as cluster:
        cluster.start()
        yield cluster


@contextmanager
def secure_member(command: list[str]) -> Iterator[tuple[Cluster, Target]]:
    """Yield a running member that requires client certificates, and what a client needs for it."""
    with new_cluster(command) as cluster:
        [member] = cluster.members
        authority = Authority(cluster.directory)
        cert, key = authority.issue("client")
        member.tls = tls_context(ca_file=authority.path, cert_file=cert, key_file=key)
        member.client_url = member.client_url.replace("http:", "https:")
        member_cert, member_key = authority.issue("member", "127.0.0.1")
        flags = [f"--cert-file={member_cert}", f"--key-file={member_key}"]
        flags += [f"--trusted-ca-file={authority.path}", "--client-cert-auth"]
        member.set_cluster([member], "new", cluster.token, flags)
        cluster.start()
        yield cluster, Target(urlsplit(member.client_url).netloc, authority.path, cert, key)


def find_leader(cluster: Cluster) -> Member:
    """Wait until all running members follow the same leader, and return it."""

    def find() -> Member | None:
        running = cluster.answering()
        try:
            known = [member_and_leader(member.client_url) for member in running]
        except OSError, ValueError:
            return None
        leaders = {leader for _, leader in known}
        return next(
            (member for member, (own, _) in zip(running, known, strict=True) if {own} == leaders),
            None,
        )

    return wait_for(find, START_SECONDS, "a leader that all members follow")


def address(member: Member) -> Address:
    """Return the address for clients."""
    url = urlsplit(member.client_url)
    assert url.hostname
    assert url.port
    return url.hostname, url.port


def http2_tls(cluster: InitCluster) -> ssl.SSLContext:
    """Return a new context for root's gRPC calls, because the other requests use HTTP/1.1."""
    tls = Credentials(cluster.admin.folder).tls
    tls.set_alpn_protocols(["h2"])
    return tls


def cpu_seconds(cluster: Cluster) -> float:
    """Return the CPU time that all members have used."""
    texts = [_status(member, "stat") for member in cluster.members]
    ticks = [int(field) for text in texts for field in text.rpartition(")")[2].split()[11:13]]
    return sum(ticks) / os.sysconf("SC_CLK_TCK")


def written_bytes(cluster: Cluster) -> int:
    """Return the bytes that all members have written, in whole folios of the page cache."""
    counters = [_status(member, "io").split() for member in cluster.members]
    return sum(int(words[words.index("write_bytes:") + 1]) for words in counters)


def memory_bytes(member: Member, field: str = "VmRSS") -> int:
    """Return the resident memory of a member; its peak with the field "VmHWM"."""
    [line] = [row for row in _status(member, "status").splitlines() if row.startswith(field)]
    return int(line.split()[1]) * 1024


def peak_bytes(member: Member) -> int:
    """Return the most memory that a member has used, without mapped files."""
    return memory_bytes(member, "VmHWM") - memory_bytes(member, "RssFile")


def disk_bytes(member: Member) -> int:
    """Return the space that a member's files occupy."""
    return sum(path.stat().st_blocks * 512 for path in member.data_dir.rglob("*"))


def _status(member: Member, name: str) -> str:
    assert member.process is not None
    return Path(f"/proc/{member.process.pid}/{name}").read_text()
