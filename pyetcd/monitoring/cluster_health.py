"""Serves `/health/cluster`: collects the reports of all members, and responds with the verdict.

Reports are fetched through the peer ports, so a client only has to reach one member. The page is
public because it must work without a quorum, and logging in is impossible without one. It must
therefore reveal no more than `/metrics`.
"""

import asyncio
import json
from typing import Final

from pyetcd.bootstrap.remote import Get, Unreachable, probe_seconds
from pyetcd.http import JSON_HEAD, Request
from pyetcd.monitoring.quorum import Observed
from pyetcd.monitoring.report import Report, Reporter
from pyetcd.monitoring.verdict import judge
from pyetcd.server.membership import Member
from pyetcd.server.server import MemberServer
from raft.transport.dialing import StepTimeout, step_timeout

# How long to wait for a member's report, unless the election timeout is longer
REPORT_SECONDS: Final = 2.0
# The report timeout for a disconnected member, kept short because the request is only diagnostic
_CAUSE_SECONDS: Final = 1.0
# The request steps in which a timeout suggests a frozen process. Earlier steps are handled by the
# kernel, so they succeed even if the process is frozen.
_STEPS_OF_THE_PROCESS: Final = ("TLS handshake", "HTTP request")
# The pause between two rounds of reports, so that clients cannot flood the peers through this page
PAUSE_SECONDS: Final = 0.25


class ClusterHealth:
    def __init__(self, server: MemberServer, reporter: Reporter, get: Get) -> None:
        self._server = server
        self._reporter = reporter
        self._get = get
        self._waiting: list[Request] = []
        self._task: asyncio.Task[None] | None = None

    def report(self, request: Request) -> None:
        """Respond to `/report` on the peer port."""
        request.respond(200, JSON_HEAD, self._reporter.report().encode())

    def verdict(self, request: Request) -> None:
        """Respond to `/health/cluster`. Concurrent requests share one round of reports."""
        self._waiting.append(request)
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._serve())

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    async def _serve(self) -> None:
        while self._waiting:
            waiting, self._waiting = self._waiting, []
            try:
                page = await self._page()
            except Exception as bug:
                for request in waiting:
                    request.crash(bug)
            else:
                for request in waiting:
                    request.respond(200, JSON_HEAD, page)
            await asyncio.sleep(PAUSE_SECONDS)

    async def _page(self) -> bytes:
        server = self._server
        members = server.cluster.in_order()
        others = [it for it in members if it.id != server.member_id]
        observed = await asyncio.gather(*(observe_peer(server, self._get, peer) for peer in others))
        own = self._reporter.report()
        # A joining member is not in its own member list yet, and counts as a learner.
        is_learner = server.is_learner or len(others) == len(members)
        observed.append(Observed(own.id, server.name, is_learner, own))
        verdict = judge(own, sorted(observed, key=lambda it: it.label))
        content = verdict._asdict() | {
            "issues": [it._asdict() for it in verdict.issues],
            "facts": dict(verdict.facts),
            "member": server.name,
            "member_id": f"{server.member_id:x}",
        }
        return json.dumps(content).encode()


async def observe_peer(server: MemberServer, get: Get, member: Member) -> Observed:
    """Fetch another member's report, or find out why it is unavailable."""
    is_connected = server.transport.is_connected(member.id)
    best = silent = Observed(member.id, member.name, member.is_learner, is_connected=is_connected)
    seconds = probe_seconds(server.config, REPORT_SECONDS) if is_connected else _CAUSE_SECONDS
    # Try all of the member's URLs at once, because some may silently drop packets.
    attempts = [
        asyncio.create_task(_ask(server, get, silent, url, seconds)) for url in member.peer_urls
    ]
    try:
        for attempt in asyncio.as_completed(attempts):
            found = await attempt
            if found.report or found.is_outdated:
                return found
            if found.is_frozen:
                best = found
    finally:
        for task in attempts:
            task.cancel()
    return best


async def _ask(
    server: MemberServer, get: Get, silent: Observed, url: str, seconds: float
) -> Observed:
    """Fetch the report from a peer URL, and return `silent` updated with the outcome."""
    clock = server.wall_clock
    sent = clock() / 1e9
    try:
        async with step_timeout(seconds, url):
            answer = await get(f"{url}/report")
    except StepTimeout as timeout:
        return silent._replace(is_frozen=timeout.step in _STEPS_OF_THE_PROCESS)
    except Unreachable:
        return silent
    if answer.status == 404:
        return silent._replace(is_outdated=True)
    report = Report.decode(answer.body)
    if report is None or report.id != silent.id:
        return silent
    ahead = report.now - clock() / 1e9, report.now - sent
    return silent._replace(report=report, clock_ahead=ahead)
