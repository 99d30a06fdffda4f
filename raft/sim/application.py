"""The interface through which the simulation drives a replicated state machine and its clients.

`raft.sim.workload` implements it for simple registers, and `scripts.sim` for whole members.
"""

import random
from typing import Protocol

from raft.sim.cluster import SimulatedCluster
from raft.sim.process import Machine, Process
from raft.types import Entry


class Probe(Protocol):
    """A request that tests whether a process is serving clients."""

    @property
    def process(self) -> Process:
        """The process that must respond."""

    @property
    def is_answered(self) -> bool:
        """Whether the process has responded correctly."""


class Application(Protocol):
    """A replicated state machine, together with its clients and operators.

    Its methods raise Unsafe or Stuck if they detect a safety or liveness violation.
    """

    def first_entries(self, voters: tuple[int, ...]) -> list[Entry]:
        """Return the entries that bootstrap a new cluster with the given voters."""

    def make_machine(self, process: Process) -> Machine:
        """Create the state machine of a new process."""

    def start(self, cluster: SimulatedCluster) -> None:
        """Start the simulated clients that send requests to `cluster`."""

    def change(self, process: Process, rng: random.Random) -> None:
        """Ask a process to make a random membership change."""

    def remove(self, process: Process, server_id: int) -> None:
        """Ask a process to remove a server whose disk is corrupt."""

    def heal(self) -> None:
        """Clear any faults that the application has injected."""

    def stop(self) -> None:
        """Stop the clients from sending new requests."""

    def unrest(self, leader: Process) -> str:
        """Describe what has not converged yet, or return "" if everything has."""

    def probe(self, process: Process) -> Probe:
        """Send `process` a request that it can complete only if the cluster is healthy."""

    def verify(self, leader: Process) -> None:
        """Check all responses at the end of the run. Raises Unsafe if any was wrong."""
