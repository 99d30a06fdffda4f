"""What a member takes from its surroundings, and what tests and the simulation replace."""

import random
from collections.abc import Callable
from typing import Final, NamedTuple

import raft
from pyetcd.base.system import real_time as time
from pyetcd.member import bootstrap
from pyetcd.server.apply import ApiState
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.transport.call import Methods
from raft.transport import Network


def _unchanged[T](wrapped: T) -> T:
    return wrapped


def _states(v2: V2State, v3: V3State) -> list[ApiState]:
    return [v2, v3]


class Environment(NamedTuple):
    """The dependencies of a member that callers such as `pyetcd.testing` can replace."""

    # The simulated files of an in-memory member, or None to start with no data
    files: raft.MemoryFiles | None = None
    # A monotonic clock in nanoseconds, which drives cluster time
    clock: Callable[[], int] = time.monotonic_ns
    # Wraps the connections to the other members.
    wrap_transport: Callable[[raft.Transport], raft.Transport] = _unchanged
    # Wraps the methods that clients of the v3 API call.
    wrap_methods: Callable[[Methods], Methods] = _unchanged
    # Builds the list of state machines. Tests override this to add their own.
    states: Callable[[V2State, V3State], list[ApiState]] = _states
    # The container's memory limit, or a function that reads it. None turns off `MemoryGuard`, for a
    # member that shares its process with other code.
    memory_limit: int | Callable[[], int | None] | None = None
    # The networks for peer traffic and for bootstrap requests, or None to use real sockets
    peer_network: Network | None = None
    bootstrap_network: bootstrap.Network | None = None
    # Hooks to adjust the storage configuration and the machine-dependent arguments of `raft.Node`
    wrap_storage: Callable[[raft.StorageConfig], raft.StorageConfig] = _unchanged
    create_node: Callable[..., raft.Node] = raft.Node
    rng: random.Random = random.SystemRandom()
    # Returns Unix time in nanoseconds. None uses the system clock.
    wall_clock: Callable[[], int] | None = None
    # Called when a member in `auto` mode is waiting for the rest of a new cluster to start.
    on_first_start: Callable[[], None] = lambda: None
    # Returns the machine's memory, or None to ignore it. Used only together with `memory_limit`.
    machine_memory: Callable[[], int | None] = lambda: None
    # Returns the seconds by which work is divided into time slices.
    work_clock: Callable[[], float] = time.perf_counter
    # Called at each stage of the start, with a function that says what the member is waiting for.
    on_stage: Callable[[Callable[[], str]], None] = lambda explain: None
    # See `raft.CoreConfig`.
    election_pause_seconds: float = 1.0
    # Returns the CPU seconds of the process. None turns off `CpuMeter`, for a member that shares
    # its process with other code.
    cpu_clock: Callable[[], float] | None = None


PRODUCTION: Final = Environment()
