"""Certificates and flags for a cluster that uses TLS."""

import ssl
from pathlib import Path

from pyetcd.testing.certificates import Authority
from scripts.harness.processes import Cluster, Member


class Files:
    """The certificates of members and clients."""

    def __init__(self, directory: Path) -> None:
        self.ca = Authority(directory)
        self.member = self.ca.issue("member")
        self.client = self.ca.issue("client")
        self.untrusted = Authority(directory, "other").issue("untrusted")

    def flags(self) -> list[str]:
        """Return the flags of a member that requires certificates on both ports."""
        cert, key = self.member
        flags: list[str] = []
        for prefix in ("-", "-peer-"):
            flags += [f"{prefix}cert-file", cert, f"{prefix}key-file", key]
            flags += [f"{prefix}trusted-ca-file", self.ca.path, f"{prefix}client-cert-auth"]
        return flags

    def context(self, pair: tuple[str, str] | None) -> ssl.SSLContext:
        """Return the TLS settings of a client. `pair` is its certificate and key."""
        context = ssl.create_default_context(cafile=self.ca.path)
        if pair is not None:
            context.load_cert_chain(*pair)
        return context


def secured(tmp_path: Path, files: Files, size: int = 3) -> Cluster:
    """Return a cluster with https URLs on both ports."""
    cluster = Cluster(tmp_path, size=size, flags=files.flags())
    for member in cluster.members:
        secure(member, files)
    cluster._flag(cluster.members, state="new")
    return cluster


def secure(member: Member, files: Files) -> None:
    member.client_url = member.client_url.replace("http:", "https:")
    member.peer_url = member.peer_url.replace("http:", "https:")
    member.tls = files.context(files.client)
