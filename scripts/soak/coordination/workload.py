"""Runs the process with the coordination clients of a round, and checks its records."""

import asyncio
import pickle
import sys
from collections import Counter
from pathlib import Path
from typing import Any

from scripts.soak.coordination import checks
from scripts.soak.coordination.child import running
from scripts.soak.members import Cluster
from scripts.soak.v3_workloads import SHOWN_PROBLEMS, V3Keys
from scripts.soak.workloads import Client


class Coordination:
    """Python, gRPC and Go clients that contend for the same locks, and clients that follow them.

    The checks need the history of `V3Keys`, so they must run after those of that workload.
    """

    name = "coordination"

    def __init__(
        self,
        cluster: Cluster,
        seed: int,
        number: int,
        stopping: asyncio.Event,
        keys: V3Keys,
        go_program: Path | None,
    ) -> None:
        """`number` is the number of the round."""
        # Members of earlier releases can delete the key of a call that reuses a lease.
        self.has_old_members = False
        self._prefix = f"coordination/{number}/"
        self._command = [sys.executable, "-m", "scripts.soak.coordination.clients"]
        self._command += [endpoint.host for endpoint in cluster.endpoints]
        if (balancer := cluster.balancer) and balancer.credentials:
            self._command += [f"--balancer={balancer.host}"]
            self._command += [f"--credentials={balancer.credentials.folder}"]
        self._command += [f"--prefix={self._prefix}", f"--seed={seed}/{number}"]
        self._command += [f"--go-program={go_program}"] if go_program else []
        self._stopping = stopping
        self._keys = keys
        self._is_connected = False
        self._records = checks.Records()

    def clients(self) -> list[Any]:
        return [self._run()]

    async def is_connected(self) -> bool:
        """Return whether all views are connected, so that a fault would interrupt them."""
        return self._is_connected

    async def _run(self) -> None:
        command = self._command + (["--old-members"] if self.has_old_members else [])
        async with running(command, self._stopping) as output:
            self._is_connected = bool(await output.readline())
            pickled = await output.read()
        self._records = pickle.loads(pickled)

    async def check(self, _: Client) -> list[str]:
        records, history = self._records, self._keys.history
        prefix = self._prefix.encode()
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
            records.unsettled,
            checks.leases(records.losses, records.service),
            checks.freshness(records.views, records.service),
            checks.events(records.streams, changes),
        )
        return [problem for problems in found for problem in problems[:SHOWN_PROBLEMS]]

    @property
    def counts(self) -> Counter[str]:
        """The numbers for the summary."""
        records = self._records
        writes = Counter(hold.client.split()[0] for hold in records.holds)
        return Counter(
            {f"fenced writes by {kind}": writes[kind] for kind in ("Python", "gRPC", "Go")}
            | {
                "lock attempts abandoned": records.abandoned,
                "leases lost in outages": len(records.losses),
                "polled events checked": sum(len(stream.events) for stream in records.streams),
            }
        )
