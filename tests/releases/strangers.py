"""Clients without permission, which keep trying to get into a cluster from `pyetcd init`."""

import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import cycle, product
from threading import Event
from typing import Final, NamedTuple

from pyetcd.client import tls_context
from scripts.harness.init_cluster import InitCluster
from scripts.harness.processes import NO_ANSWER, Member, request

PAUSE_SECONDS: Final = 0.1
_PUT: Final = {"key": "c3RyYW5nZXI="}


class Attempt(NamedTuple):
    """A request that succeeds with the right credentials."""

    what: str
    tls: ssl.SSLContext
    method: str
    path: str
    body: object = None
    is_for_peers: bool = False

    def send(self, member: Member) -> int:
        """Return the HTTP status, or 0 if the connection fails."""
        url = (
            member.environment["ETCD_LISTEN_PEER_URLS"] if self.is_for_peers else member.client_url
        )
        try:
            return request(url + self.path, self.method, body=self.body, tls=self.tls).status
        except NO_ANSWER:
            return 0


class Strangers:
    """Each attempt comes with the status that a running member must refuse it with."""

    def __init__(self, cluster: InitCluster) -> None:
        self._members = cluster.members
        admin, peer = cluster.admin, cluster.deployment.folder / "node1"
        no_user = cluster.deployment.add_client("stranger").tls

        def context(ca: object, pair: object = "") -> ssl.SSLContext:
            files = {"cert_file": f"{pair}.pem", "key_file": f"{pair}-key.pem"} if pair else {}
            tls = tls_context(ca_file=str(ca), **files)
            tls.check_hostname = False  # Only the members can resolve the peers' names.
            return tls

        def put(what: str, tls: ssl.SSLContext) -> Attempt:
            return Attempt(what, tls, "POST", "/v3/kv/put", _PUT)

        def list_peers(what: str, pair: object) -> Attempt:
            tls = context(peer / "peer-ca.pem", pair)
            return Attempt(what, tls, "GET", "/members", is_for_peers=True)

        self._refused = {
            0: [
                put("no certificate", context(admin.ca_file)),
                put("another CA", context(admin.ca_file, peer / "peer")),
                list_peers("a client on the peer port", admin.folder / "client"),
            ],
            401: [Attempt("no v2 password", no_user, "PUT", "/v2/keys/stranger?value=")],
            403: [put("no such user", no_user)],
        }
        # These show that the connections above fail because of their certificates.
        self._admitted = [
            put("root", context(admin.ca_file, admin.folder / "client")),
            list_peers("a peer", peer / "peer"),
        ]

    def check(self, member: Member) -> None:
        """Check that a running member refuses each stranger for the right reason."""
        for status, attempts in (*self._refused.items(), (200, self._admitted)):
            for attempt in attempts:
                assert attempt.send(member) == status, (member.name, attempt.what)

    @contextmanager
    def trying(self) -> Iterator[None]:
        """Check that no attempt succeeds during the block, even while a member starts or stops."""
        attempts = [attempt for group in self._refused.values() for attempt in group]
        is_done = Event()

        def keep_trying() -> None:
            for attempt, member in cycle(product(attempts, self._members)):
                if is_done.wait(PAUSE_SECONDS):
                    return
                assert attempt.send(member) not in range(200, 300), (member.name, attempt.what)

        with ThreadPoolExecutor(1) as pool:
            result = pool.submit(keep_trying)
            try:
                yield
            finally:
                is_done.set()
            result.result()
