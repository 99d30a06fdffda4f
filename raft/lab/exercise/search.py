"""Searches for the shortest command sequence that makes the reader's core violate a rule."""

import random
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

from raft.lab.cluster import LabCluster
from raft.lab.exercise.mistakes import Mistake
from raft.lab.exercise.random_commands import draw_commands
from raft.lab.exercise.steps import Step
from raft.lab.exercise.watchdog import Endless
from raft.lab.server import LabServer
from raft.lab.words import LabError, Unexpected, Unsettled
from raft.types import NORMAL

# The number of random runs per step, and the number of commands in the longest run.
_RUNS: Final = 300
_MAX_COMMANDS: Final = 80
_MAX_SERVERS: Final = 5
# How many ticks a fault-free cluster gets to elect a leader, and to apply a proposal.
_ELECTION_TICKS: Final = 400
_COMMIT_TICKS: Final = 60
# Only every Nth run ends with a recovery check, because the check takes longer than the run itself.
_RUNS_TO_RECOVERY: Final = 4

MakeCluster = Callable[[], LabCluster]
# A command sequence, and the mistake that it triggers.
Found = tuple[list[str], Mistake]


def find_mistake(step: Step, make_cluster: MakeCluster) -> Found | None:
    """Run random command sequences, and return the first one that triggers a mistake."""
    for run in range(_RUNS):
        # Start with short runs, because their failures are easier to understand.
        count = 5 + run * _MAX_COMMANDS // _RUNS
        cluster = make_cluster()
        commands = draw_commands(step, cluster, random.Random(run), count)
        if found := attempt(step, cluster, commands, settles=run % _RUNS_TO_RECOVERY == 0):
            return found
    return None


def attempt(
    step: Step, cluster: LabCluster, commands: Iterable[str], *, settles: bool
) -> Found | None:
    """Run commands, then check recovery if `settles` is set. Return any mistake that is found."""
    done: list[str] = []
    try:
        for command in commands:
            done.append(command)
            with suppress(LabError):  # for example, there may be nothing new to snapshot
                execute(cluster, command)
        if settles:
            settle(step, cluster)
    except Endless as error:
        return done, error.mistake
    except Mistake as mistake:
        return done, mistake
    return None


def execute(cluster: LabCluster, command: str) -> None:
    """Run a command. Raises LabError if it does not apply, and Mistake if the core misbehaves."""
    try:
        cluster.execute(command)
    except Unexpected as error:
        raise Mistake(str(error), kind="unexpected") from error
    except Unsettled as error:
        rule = "When all servers have the same log, they send nothing until the next heartbeat."
        raise Mistake(str(error), rule=rule) from error
    if cluster.failure:
        raise Mistake(cluster.failure, kind="stopped")


def shorten(step: Step, make_cluster: MakeCluster, commands: list[str], mistake: Mistake) -> Found:
    """Shrink a command sequence to a short one that triggers the same mistake."""
    commands, mistake = _remove(step, make_cluster, commands, mistake)
    if not mistake.recovery:
        return commands, mistake
    # The mistake occurred during the recovery check, whose `wait` commands hide messages from the
    # trace. Try to reproduce the mistake with an explicit election instead.
    repairs = [
        command for command in mistake.recovery if command.startswith(("flush", "restart", "heal"))
    ]
    for server_id in range(1, _MAX_SERVERS + 1):
        election = [f"campaign {server_id}", *["deliver"] * 4]
        proposal = [f"propose {server_id} end", *["deliver"] * 3] if step.has_proposals else []
        longer = [*commands, *repairs, *election, *proposal]
        found = attempt(step, make_cluster(), longer, settles=False)
        if found and found[1].kind == mistake.kind:
            return _remove(step, make_cluster, longer, found[1])
    return commands, mistake


def _remove(step: Step, make_cluster: MakeCluster, commands: list[str], mistake: Mistake) -> Found:
    """Remove commands for as long as the remaining ones trigger the same mistake."""
    size = len(commands) // 2
    while size > 0:
        start = 1  # keep the first command, which creates the cluster
        while start < len(commands):
            fewer = commands[:start] + commands[start + size :]
            found = attempt(step, make_cluster(), fewer, settles=bool(mistake.recovery))
            if found and found[1].kind == mistake.kind:
                commands, mistake = fewer, found[1]
            else:
                start += size
        size //= 2
    return commands, mistake


def settle(step: Step, cluster: LabCluster) -> None:
    """Clear all faults, and check that the cluster elects a leader and applies a proposal.

    Raises Mistake if the check fails. If only a minority of the servers has crashed, the check runs
    both before and after those servers are restarted.
    """
    commands: list[str] = []

    def run(command: str) -> None:
        commands.append(command)
        execute(cluster, command)

    try:
        for server_id, server in cluster.servers.items():
            if server.holds_writes:
                run(f"flush {server_id}")
        if cluster.parts:
            run("heal")
        crashed = sorted(cluster.disks.keys() - cluster.servers.keys())
        if crashed and len(crashed) < len(cluster.servers):
            _require_leader(step, cluster, run, "most")
        for server_id in crashed:
            run(f"restart {server_id}")
        _require_leader(step, cluster, run, "end")
    except Mistake as mistake:
        mistake.recovery = commands
        raise


def _require_leader(
    step: Step, cluster: LabCluster, run: Callable[[str], None], proposal: str
) -> None:
    leader = ticks = 0
    while not leader:
        if ticks == _ELECTION_TICKS:
            roles = ", ".join(
                f"{server.id} is a {server.core.role} of term {server.core.term} with leader "
                f"{server.core.leader}"
                for server in cluster.servers.values()
            )
            raise Mistake(
                f"after {ticks} ticks without faults, no leader is followed by all: {roles}",
                rule="While a majority runs without faults, it soon follows one leader.",
            )
        run("wait 10")
        ticks += 10
        leader = _find_leader(cluster)
    if not step.has_proposals:
        return
    run(f"propose {leader} {proposal}")
    late = list(cluster.servers.values())
    for _ in range(0, _COMMIT_TICKS, 6):
        run("wait 6")
        late = [server for server in late if not _has_applied(server, proposal)]
        if not late:
            return
    raise Mistake(
        f"server {late[0].id} has not applied the proposal `{proposal}` of leader {leader} after "
        f"{_COMMIT_TICKS} ticks without faults",
        rule="While a majority runs without faults, it soon applies each proposal.",
    )


def _has_applied(server: LabServer, proposal: str) -> bool:
    entries = [entry for entry in server.applied if entry.kind == NORMAL]
    return bool(entries) and entries[-1].data == proposal.encode()


def _find_leader(cluster: LabCluster) -> int:
    """Return the leader that all servers follow, or 0."""
    cores = [server.core for server in cluster.servers.values()]
    leaders = [core.server_id for core in cores if core.role == "leader"]
    if len(leaders) == 1 and all(core.leader == leaders[0] for core in cores):
        return leaders[0]
    return 0
