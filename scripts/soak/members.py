"""The cluster of the fault tests: real members in network namespaces.

It is the cluster that `pyetcd init` generates, behind a balancer, or else a plain one with IP
addresses and passwords. Each member has a faulty disk (`scripts.soak.start`).
"""

import asyncio
import re
import sys
import time
from collections.abc import Awaitable, Callable, Iterable
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from typing import Any, Final

from scripts.harness.balancer import running_balancer
from scripts.harness.credentials import Credentials
from scripts.harness.deployment import SHARED_HOST, DeployedMember, Deployment
from scripts.harness.faketime import changeable_clock
from scripts.harness.processes import IMPORT_PATH, without_ttl
from scripts.harness.processes import Member as Process
from scripts.soak.disk import Plan
from scripts.soak.endpoints import Endpoint
from scripts.soak.http import Http, NoAnswer
from scripts.soak.names import PORT, USER
from scripts.soak.namespaces import Network, address, host_name

# The module that runs a member. `tests/cluster/broken_soak.py` changes it.
ENTRY_POINT = "scripts.soak.start"
FIRST_NODE: Final = 11
TOKEN: Final = "soak"
# Short times, so that each round has elections and snapshots.
FLAGS: Final = ["-heartbeat-interval=50", "-election-timeout=500", "-snapshot-count=1000"]
# `pyetcd init` turns the v2 API off, but many of the checks use it.
ADDED_SETTINGS: Final = {"ETCD_ENABLE_V2": "true"}
# The time in which a cluster must recover, on a busy machine.
RECOVERY_SECONDS: Final = 40.0
# Enough for a TLS handshake and a request, on a busy machine.
REQUEST_SECONDS: Final = 5.0


class Unhealthy(Exception):
    """The cluster has not recovered in time."""


def _name(node: int, generation: int = 0) -> str:
    return f"m{node}-{generation}"


class Member:
    """A node of the network, and the member that runs there."""

    def __init__(
        self, node: int, directory: Path, network: Network, deployment: Deployment | None
    ) -> None:
        self.node = node
        self.endpoint = Endpoint(address(node))
        if deployment:
            password = deployment.root_password
            self.endpoint = Endpoint(host_name(node), PORT, deployment.admin, password)
        self.directory = directory
        self.plan_path = directory / f"disk{node}.json"
        self.clock_path = directory / f"clock{node}"
        self._network = network
        self._deployment = deployment
        self._generation = 0
        self.process = self._make_process(_name(node))

    @property
    def name(self) -> str:
        return self.process.name

    async def renew(self) -> None:
        """Prepare a new member at this node, with another name and directory."""
        self._generation += 1
        name = _name(self.node, self._generation)
        if self._deployment:
            await asyncio.to_thread(self._deployment.add_member, name, self.endpoint.host)
        self.process = self._make_process(name)

    def _make_process(self, name: str) -> Process:
        command = [sys.executable, "-m", ENTRY_POINT, str(self.plan_path)]
        process: Process
        if self._deployment:
            command = self._network.command(self.node, command)
            process = DeployedMember(name, self._deployment, command)
            process.flags += FLAGS
            process.environment |= ADDED_SETTINGS
        else:
            process = Process(name, self.directory, command)
            self._network.place(process, self.node)
        process.environment["PYTHONPATH"] = IMPORT_PATH
        return process

    def set_clock(self, how: str) -> None:
        """Change the clock, in the notation of libfaketime: "+0" is the correct time.

        This needs a process that has started after `fake_clock`.
        """
        fresh = self.clock_path.with_suffix(".new")
        fresh.write_text(how + "\n")
        fresh.rename(self.clock_path)

    def fake_clock(self) -> None:
        """Use a clock that can be changed, from the next start on."""
        self.set_clock("+0")
        self.process.environment |= changeable_clock(self.clock_path)

    def real_clock(self) -> None:
        """Use the real clock, from the next start on."""
        self.process.environment.pop("LD_PRELOAD", None)

    def set_disk(self, plan: Plan | None) -> None:
        """Change the faults of the disk; None for no faults."""
        if plan is None:
            self.plan_path.unlink(missing_ok=True)
        else:
            plan.write(self.plan_path)

    def alarming(self) -> list[str]:
        """Return log lines that only a bug can cause."""
        bug = re.compile(r"AssertionError|Unhandled|was never (awaited|retrieved)")
        return [line for line in self.process.log.splitlines() if bug.search(line)]


class Cluster:
    """The members, and the requests that the test itself sends to them."""

    def __init__(self, directory: Path, network: Network, size: int, *, is_plain: bool) -> None:
        self.network = network
        # The caller must open this before any request. It saves a TLS handshake for each of them.
        self.http = Http()
        self._resources = ExitStack()
        nodes = range(FIRST_NODE, FIRST_NODE + size + 1)
        self.deployment = None
        if not is_plain:
            network.publish_names(directory)
            self.deployment = Deployment(
                directory, {_name(node): host_name(node) for node in nodes}
            )
        # The guest joins while all others stay.
        *self.members, self.guest = (
            Member(node, directory, network, self.deployment) for node in nodes
        )
        for member in self.members:
            self.configure(member, self.members, "new")
        self.balancer = None
        if self.deployment:
            self.deployment.remove_member(self.guest.name)
            self.balancer = replace(self.guest.endpoint, host=SHARED_HOST)
            urls = [endpoint.url for endpoint in self.endpoints]
            self._resources.enter_context(running_balancer(PORT, urls, self.deployment.admin))

    def configure(self, member: Member, peers: Iterable[Member], state: str) -> None:
        """Set a plain member's initial cluster. Other members get theirs from `pyetcd init`."""
        if not self.deployment:
            member.process.set_cluster([peer.process for peer in peers], state, TOKEN, FLAGS)

    @property
    def nodes(self) -> list[int]:
        return [member.node for member in self.members]

    @property
    def endpoints(self) -> list[Endpoint]:
        return [member.endpoint for member in self.members]

    @cached_property
    def stranger(self) -> Credentials | None:
        """A valid certificate for a user who does not exist, or None in a plain cluster."""
        return self.deployment.add_client("stranger") if self.deployment else None

    def running(self) -> list[Member]:
        return [member for member in self.members if member.process.running]

    def start(self) -> None:
        """Start all members that do not run. They end with the thread that calls this."""
        for member in self.members:
            if not member.process.running:
                member.process.start()

    def close(self) -> None:
        for member in (*self.members, self.guest):
            member.process.close()
        self._resources.close()

    # --------------------------------------------------------------------------------- requests

    async def ask(
        self,
        member: Member,
        method: str,
        path: str,
        form: dict[str, object] | None = None,
        body: object = None,
        seconds: float = REQUEST_SECONDS,
    ) -> Any:
        """Send a request, and return the JSON of the response. Raises NoAnswer."""
        answer = await self.http.request(
            member.endpoint, method, path, form=form, body=body, seconds=seconds
        )
        if answer.status >= 500:
            raise NoAnswer(f"{method} {path}: {answer.status} {answer.body[:200]!r}")
        return answer.json() if answer.body else None

    async def ask_any(
        self, method: str, path: str, body: object = None, besides: Member | None = None
    ) -> Any:
        """Return the first JSON that a running member answers, or None."""
        for member in self.running():
            if member is not besides:
                try:
                    if answer := await self.ask(member, method, path, body=body):
                        return answer
                except NoAnswer, ValueError:
                    pass  # the next one may answer
        return None

    async def find_leader(self) -> Member | None:
        """Return a member that reports to be the leader, or None."""

        async def if_leader(member: Member) -> Member | None:
            with suppress(NoAnswer):
                stats = await self.ask(member, "GET", "/v2/stats/self")
                return member if stats["state"] == "StateLeader" else None
            return None

        # All at once, so that a paused member causes no delay.
        questions = [asyncio.create_task(if_leader(member)) for member in self.running()]
        try:
            for question in asyncio.as_completed(questions):
                if leader := await question:
                    return leader
            return None
        finally:
            for task in questions:
                task.cancel()

    async def leader(self) -> Member:
        """Wait for a leader. Raises Unhealthy."""
        return await self.until(self.find_leader, "a leader")

    async def follower(self) -> Member:
        """Return a running follower."""
        leader = await self.leader()
        return next(member for member in self.running() if member is not leader)

    async def recover(self) -> None:
        """Wait until all members accept writes. Raises Unhealthy."""
        for member in self.members:
            await self.until(partial(self.serves, member), f"{member.name} to accept writes")

    async def until[T](
        self,
        question: Callable[[], Awaitable[T | None]],
        what: str,
        seconds: float = RECOVERY_SECONDS,
    ) -> T:
        """Call `question` until its result is true, and return it. Raises Unhealthy."""
        deadline = time.monotonic() + seconds
        while True:
            answer = await question()
            if answer:
                return answer
            if time.monotonic() > deadline:
                raise Unhealthy(f"waited {seconds:.0f} s for {what}")
            await asyncio.sleep(0.05)

    async def serves(self, member: Member) -> bool:
        if not member.process.running:
            code = member.process.process.returncode if member.process.process else None
            raise Unhealthy(f"{member.name} ended with {code}\n{member.process.log_end()}")
        try:
            path = "/v2/keys/soak-health"
            await self.ask(member, "PUT", path, {"value": member.name})
            return True
        except NoAnswer, ValueError:
            return False

    async def votes(self, member: Member) -> bool:
        """Return whether a member serves clients, and is no learner."""
        if not await self.serves(member):
            return False
        try:
            listing = await self.ask(member, "GET", "/members")
        except NoAnswer, ValueError:
            return False
        voters = [listed for listed in listing if not listed.get("isLearner")]
        return any(member.process.peer_url in voter["peerURLs"] for voter in voters)

    async def ids(self) -> dict[str, str]:
        """Return the IDs of all members by peer URL."""
        question = partial(self.ask_any, "GET", "/v2/members")
        answer = await self.until(question, "the list of members")
        return {member["peerURLs"][0]: member["id"] for member in answer["members"]}

    async def agree(self) -> list[str]:
        """Wait until all members have the same keys. Return a problem if they differ."""
        states: list[object] = []

        async def question() -> bool:
            try:
                states[:] = [await self._contents(member) for member in self.running()]
            except NoAnswer, ValueError, KeyError:
                return False
            return all(state == states[0] for state in states)

        try:
            await self.until(question, "the members to have the same keys")
        except Unhealthy as error:
            return [f"{error}: {' | '.join(str(state)[:300] for state in states)}"]
        return []

    async def _contents(self, member: Member) -> object:
        path = "/v2/keys/?recursive=true&sorted=true"
        answer = await self.http.request(member.endpoint, "GET", path, seconds=10.0)
        return answer.etcd_index, without_ttl(answer.json()["node"])

    async def enable_auth(self) -> None:
        """Require a login for all requests, of both APIs. Raises Unhealthy.

        The settings of `pyetcd init` have done that already, unless an old release ignores them.
        """
        status = await self.until(partial(self.ask_any, "POST", "/v3/auth/status", {}), "a status")
        if status.get("enabled"):
            return
        password = self.members[0].endpoint.password
        for method, path, body in (
            ("PUT", f"/v2/auth/users/{USER}", {"user": USER, "password": password}),
            ("PUT", "/v2/auth/enable", None),
            ("POST", "/v3/auth/user/add", {"name": USER, "password": password}),
            ("POST", "/v3/auth/user/grant", {"user": USER, "role": "root"}),
            ("POST", "/v3/auth/enable", {}),
        ):
            question = partial(self.ask_any, method, path, body)
            await self.until(question, f"an answer to {method} {path}")

    # -------------------------------------------------------------------------------- membership

    async def remove(self, member: Member) -> None:
        """Remove a member through another one."""
        url = member.process.peer_url
        path = f"/v2/members/{(await self.ids())[url]}"

        async def question() -> bool:
            await self.ask_any("DELETE", path, besides=member)
            return url not in await self.ids()

        await self.until(question, f"{member.name} to be removed")
        if self.deployment:
            await asyncio.to_thread(self.deployment.remove_member, member.name)

    async def replace(self, member: Member) -> None:
        """Remove a member, and start a new one at its node."""
        await self.remove(member)
        await asyncio.to_thread(member.process.close)
        await self.join(member)

    async def join(self, member: Member) -> None:
        """Start a new member at the node of a removed one."""
        await member.renew()
        url = member.process.peer_url

        async def question() -> bool:
            await self.ask_any("POST", "/v2/members", {"peerURLs": [url]})
            return url in await self.ids()

        await self.until(question, f"{member.name} to be added")
        await self.start_added(member)

    async def start_added(self, member: Member) -> None:
        """Start a new member that the cluster already knows."""
        known = await self.ids()
        peers = [peer for peer in (*self.members, self.guest) if peer.process.peer_url in known]
        self.configure(member, peers, "existing")
        member.process.start()
