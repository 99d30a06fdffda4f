"""Asks the members about their cluster, and changes its membership, as the administrator."""

import asyncio
import json
import re
import ssl
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from pyetcd.base.certificates.clients import verify_as_go_does
from pyetcd.base.certificates.pem import load_verify_locations
from pyetcd.client import ClientError, Unavailable, client_folder
from pyetcd.client.endpoints import Endpoints
from pyetcd.client.request import EndpointRequest
from pyetcd.client.v3.admin import Admin, Member
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.wire import header_of
from pyetcd.deployment.apply.health import Health, Issue
from pyetcd.deployment.apply.tunnel import Routes, Tunnel
from pyetcd.deployment.machines import Machine
from pyetcd.protocol.messages.maintenance import StatusRequest, StatusResponse

_SIZES = re.compile(rb"(?m)^(?:etcd_mvcc_db_total|pyetcd_mvcc_history)_size_in_bytes (\S+)")


class Probe(NamedTuple):
    """What a member says about itself."""

    url: str
    member_id: int
    cluster_id: int
    # The leader that it follows, or 0
    leader: int
    # Whether it is a voter that has caught up, and has just served a linearizable read
    is_ready: bool
    members: tuple[Member, ...] = ()


class FailedProbe(NamedTuple):
    """Why a member did not respond."""

    url: str
    reason: str

    def __str__(self) -> str:
        return f"{self.url}: {self.reason}"


class View(NamedTuple):
    """The cluster at one moment."""

    probes: tuple[Probe, ...] = ()
    errors: tuple[FailedProbe, ...] = ()

    @property
    def ready(self) -> list[Probe]:
        return [probe for probe in self.probes if probe.is_ready]

    @property
    def is_serving(self) -> bool:
        return bool(self.ready)

    @property
    def best_informed(self) -> Probe:
        """The leader of a serving cluster, or a ready follower if the leader has not responded."""
        return max(self.ready, key=lambda probe: probe.member_id == probe.leader)

    @property
    def members(self) -> tuple[Member, ...]:
        """The current members, which are known only while the cluster is serving."""
        return self.best_informed.members if self.is_serving else ()

    @property
    def voters(self) -> list[Member]:
        return [member for member in self.members if not member.is_learner]

    def member(self, machine: Machine) -> Member | None:
        """Return the member with this machine's name. One that has never started has no name."""
        unstarted = ("", (machine.peer_url,))
        named = [member for member in self.members if member.name == machine.name]
        named += [member for member in self.members if (member.name, member.peer_urls) == unstarted]
        return named[0] if named else None

    def probe(self, member: Member | None) -> Probe | None:
        found = [probe for probe in self.probes if member and probe.member_id == member.id]
        return found[0] if found else None

    def is_ready(self, member: Member | None) -> bool:
        probe = self.probe(member)
        return probe is not None and probe.is_ready

    def is_leader(self, member: Member | None) -> bool:
        return member is not None and self.is_serving and member.id == self.best_informed.leader


class Cluster:
    """A cluster, reached with the credentials in the administrator's folder.

    Every call opens new connections, and so tests the certificates that the members serve now.
    """

    def __init__(
        self, read: Callable[[str], bytes], urls: Iterable[str], routes: Routes | None = None
    ) -> None:
        """`read` returns a file of that folder, which may not have been saved yet."""
        self._read = read
        self._urls = set(urls)
        self._routes = routes or Routes()
        # The URLs of members that views count as down without asking them
        self.skipped: set[str] = set()

    def view(self) -> View:
        results: dict[str, Probe | FailedProbe] = {}
        while urls := sorted(self._urls - self.skipped - results.keys()):
            with ThreadPoolExecutor(len(urls)) as threads:
                results |= zip(urls, threads.map(self._probe, urls), strict=True)
            view = _view_of(results.values())
            # A member that the folder does not list counts towards the quorum too.
            for member in view.members:
                if view.probe(member) is None:
                    self._urls |= {url for url in member.client_urls if url.startswith("https:")}
        return _view_of(results.values())

    def health(self, view: View) -> Health | None:
        """Return the verdict of the best informed member, or None if no member responds."""

        async def ask(endpoints: Endpoints) -> Health:
            response = await endpoints.send(EndpointRequest("GET", "/health/cluster"))
            verdict = json.loads(response.body)
            issues = (Issue(*map(issue.get, Issue._fields)) for issue in verdict["issues"])
            tolerance = int(verdict["failure_tolerance"])
            return Health(verdict["status"], verdict["summary"], tolerance, tuple(issues))

        leader_first = [view.best_informed, *view.ready] if view.is_serving else view.probes
        for url in dict.fromkeys(probe.url for probe in leader_first):
            with suppress(ClientError, LookupError, ValueError):
                return self._ask(url, ask)
        return None

    def state_bytes(self, view: View) -> int:
        """Return the size of the keys and their history, or 0 if no member reports it."""
        request = EndpointRequest("GET", "/metrics")
        for probe in (*view.ready, *view.probes):
            with suppress(ClientError):
                metrics = self._ask(probe.url, lambda member: member.send(request)).body
                return int(sum(map(float, _SIZES.findall(metrics))))
        return 0

    def lacks_root(self, view: View) -> bool:
        """Return whether a serving member says that there is no root user."""
        for probe in view.ready:
            with suppress(ClientError):
                users = self._ask(
                    probe.url, lambda member: Admin(GatewayClient(member)).user_list()
                )
                return "root" not in users
        return False

    def users(self, view: View) -> tuple[str, ...]:
        """Return the names of the users, or none if no member reports them."""
        for probe in view.ready:
            with suppress(ClientError):
                return self._ask(probe.url, lambda member: Admin(GatewayClient(member)).user_list())
        return ()

    def certificate(self, url: str) -> bytes:
        """Return the certificate that a member serves, in DER format, or b"" if it is unknown."""
        with suppress(OSError, ClientError):
            tunnel = Tunnel(self._routes, self._tls())
            tunnel.connect(url).close()
            return tunnel.certificate
        return b""

    def change(self, view: View, call: Callable[[Admin], Awaitable[object]]) -> None:
        """Change the membership through a ready member. Raises ClientError."""
        self._ask(view.ready[0].url, lambda member: call(Admin(GatewayClient(member))))

    def _probe(self, url: str) -> Probe | FailedProbe:
        """Return what the member at `url` says, or why it does not respond."""

        async def ask(endpoints: Endpoints) -> Probe:
            gateway = GatewayClient(endpoints)
            status = await gateway.call(StatusRequest(), StatusResponse)
            header, readyz = header_of(status), EndpointRequest("GET", "/readyz")
            probe = Probe(url, header.member_id, header.cluster_id, status.leader, is_ready=False)
            with suppress(ClientError):
                if probe.leader and (await endpoints.send(readyz)).status == 200:
                    return probe._replace(is_ready=True, members=await Admin(gateway).member_list())
            return probe

        try:
            return self._ask(url, ask)
        except ClientError as error:
            reason = error.attempts[-1].reason if isinstance(error, Unavailable) else str(error)
            return FailedProbe(url, reason.splitlines()[-1].strip())

    def _ask[Result](self, url: str, call: Callable[[Endpoints], Awaitable[Result]]) -> Result:
        async def run() -> Result:
            tls = self._tls() if url.startswith("https:") else None
            endpoints = Endpoints(url, tls=tls, transport=Tunnel(self._routes, tls))
            try:
                return await call(endpoints)
            finally:
                await endpoints.close()

        return asyncio.run(run())

    def _tls(self) -> ssl.SSLContext:
        names = (client_folder.CA, client_folder.CERTIFICATE, client_folder.KEY)
        return _load_tls(*map(self._read, names))


@lru_cache(maxsize=1)
def _load_tls(*contents: bytes) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    verify_as_go_does(context)
    # Python loads a key only from a file.
    with TemporaryDirectory() as folder:
        ca, certificate, key = paths = [f"{folder}/{name}" for name in ("ca", "cert", "key")]
        for path, content in zip(paths, contents, strict=True):
            Path(path).write_bytes(content)
        load_verify_locations(context, Path(ca))
        context.load_cert_chain(certificate, key)
    return context


def _view_of(results: Iterable[Probe | FailedProbe]) -> View:
    found = list(results)
    return View(
        tuple(result for result in found if isinstance(result, Probe)),
        tuple(result for result in found if isinstance(result, FailedProbe)),
    )
