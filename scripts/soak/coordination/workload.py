"""Runs the coordination clients of a round, lets them finish, and checks their records."""

import asyncio
import time
from collections import Counter
from collections.abc import Coroutine
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, Final

from pyetcd.client import AsyncClient
from pyetcd.v3.messages.rpc import DeleteRangeRequest, RangeRequest
from scripts.soak.coordination import checks, go_contender, observers
from scripts.soak.coordination.grpc_contender import GrpcContender
from scripts.soak.coordination.python_contender import PythonContender
from scripts.soak.coordination.stage import Stage
from scripts.soak.members import RECOVERY_SECONDS, Unhealthy
from scripts.soak.v3_workloads import SHOWN_PROBLEMS, V3Keys
from scripts.soak.workloads import Client

CONTENDERS_PER_CLIENT: Final = 2
GRPC_CONTENDERS: Final = 3
# Each Python client prefers another member, and keeps a lease with one of these TTLs.
KEPT_TTLS: Final = (3, 6, 12)


class Coordination:
    """Python, gRPC and Go clients that contend for the same locks, and clients that follow them."""

    name = "coordination"

    def __init__(self, stage: Stage, keys: V3Keys, go_program: Path | None) -> None:
        """The checks need the history of `keys`, so they must run after those of `keys`."""
        # Members of earlier releases can delete the key of a call that reuses a lease.
        self.has_old_members = False
        self._stage = stage
        self._keys = keys
        self._go_program = go_program
        self._problems: list[str] = []

    def clients(self) -> list[Any]:
        return [self._run()]

    async def is_following(self) -> bool:
        """Return whether all views are connected, so that a fault would interrupt them."""
        views = self._stage.records.views
        return bool(views) and all(view.delays for view in views)

    async def _run(self) -> None:
        stage = self._stage
        # The clients stay open until the end, because they clean up in the background.
        async with AsyncExitStack() as stack, asyncio.TaskGroup() as group:
            clients = [
                await stack.enter_async_context(stage.connect(number))
                for number in range(len(KEPT_TTLS))
            ]
            background = [group.create_task(task) for task in self._observers(clients)]
            contenders = [group.create_task(task) for task in self._contenders(clients)]
            await stage.stopping.wait()
            _, stuck = await asyncio.wait(contenders, timeout=RECOVERY_SECONDS)
            if stuck:
                raise Unhealthy(f"{len(stuck)} contenders cannot finish in a healthy cluster")
            await self._settle()
            for task in background:
                task.cancel()
        await stage.channels.retry("KV.DeleteRange", DeleteRangeRequest(*_below(stage.prefix)))

    def _contenders(self, clients: list[AsyncClient]) -> list[Coroutine[Any, Any, None]]:
        stage, reuses_leases = self._stage, not self.has_old_members
        return [
            *(PythonContender(stage, client).run() for client in clients * CONTENDERS_PER_CLIENT),
            *(
                GrpcContender(stage, reuses_leases=reuses_leases).run()
                for _ in range(GRPC_CONTENDERS)
            ),
            *([go_contender.run(stage, self._go_program)] if self._go_program else []),
        ]

    def _observers(self, clients: list[AsyncClient]) -> list[Coroutine[Any, Any, None]]:
        stage = self._stage
        tasks = [observers.send_beacon(stage, channel) for channel in stage.channels.all]
        ttls = stage.random.sample(KEPT_TTLS, len(KEPT_TTLS))
        for client, ttl_seconds in zip(clients, ttls, strict=True):
            tasks.append(observers.keep_lease(stage, client, ttl_seconds))
            for reader in (observers.watch, observers.observe, observers.mapping):
                tasks.append(observers.follow(stage, client, reader))
        return tasks

    async def _settle(self) -> None:
        """Wait until the queues are empty and the views are up to date, or report what is not."""
        stage, began = self._stage, time.monotonic()
        while True:
            listing = await stage.channels.retry("KV.Range", RangeRequest(*_below(stage.queues)))
            created = {kv.key: kv.create_revision for kv in listing.kvs}
            self._problems = checks.leftovers(created, stage.records.unlocked)
            behind = [view.name for view in stage.records.views if view.newest < began]
            self._problems += [f"{name} does not catch up" for name in behind]
            if not self._problems or time.monotonic() > began + RECOVERY_SECONDS:
                return
            await asyncio.sleep(0.1)

    async def check(self, _: Client) -> list[str]:
        records, history = self._stage.records, self._keys.history
        prefix = self._stage.prefix.encode()
        changes = [
            (revision, key)
            for revision, changed in history.changes.items()
            for key, _ in changed
            if key.startswith(prefix)
        ]
        # The history is only incomplete if `V3Keys` has reported a problem.
        holds = [hold for hold in records.holds if hold.revision in history.contents]
        found = (
            checks.holders(holds, history.contents),
            self._problems,
            checks.leases(records.losses, records.service),
            checks.freshness(records.views, records.service),
            checks.events(records.streams, changes),
        )
        return [problem for problems in found for problem in problems[:SHOWN_PROBLEMS]]

    @property
    def counts(self) -> Counter[str]:
        """The numbers for the summary."""
        records = self._stage.records
        writes = Counter(hold.client.split()[0] for hold in records.holds)
        return Counter(
            {f"fenced writes by {kind}": writes[kind] for kind in ("Python", "gRPC", "Go")}
            | {
                "lock attempts abandoned": records.abandoned,
                "leases lost in outages": len(records.losses),
                "polled events checked": sum(len(stream.events) for stream in records.streams),
            }
        )


def _below(prefix: str) -> tuple[bytes, bytes]:
    """Return the range of the keys that start with a prefix that ends in a slash."""
    return prefix.encode(), prefix.encode()[:-1] + b"0"
