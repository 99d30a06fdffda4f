"""The steps of the exercise. Each step runs fixed scripts first, and then random commands."""

from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True, slots=True)
class Step:
    name: str
    # The methods that the reader implements in this step.
    methods: str
    # The fixed scripts, each of which starts with a comment that states the expected behaviour.
    scripts: tuple[str, ...]
    # The section of the manual that explains the step.
    section: str
    has_proposals: bool = True
    has_crashes: bool = True
    has_snapshots: bool = False


# The default setup, which makes server 1 the leader. Used by scripts without a `cluster` command.
_BEGIN: Final = ("cluster voters=1,2,3", "campaign 1", "stabilize")


def _scripts(text: str) -> tuple[str, ...]:
    """Split `text` into scripts at blank lines, adding the default setup where needed."""
    scripts = []
    for script in text.strip().split("\n\n"):
        lines = script.split("\n")
        commands = [line for line in lines if not line.startswith("#")]
        if not commands[0].startswith("cluster"):
            lines[-len(commands) : -len(commands)] = _BEGIN
        scripts.append("\n".join([*lines, ""]))
    return tuple(scripts)


_ELECTIONS: Final = _scripts("""
# Server 1 hears from no leader, starts an election, and wins. The others follow it.
wait 2
expect 1 role=leader
expect 2 role=follower leader=1
expect 3 role=follower leader=1

# A server votes for one candidate in a term.
cluster voters=1,2,3
campaign 1
campaign 2
deliver 1 3
deliver 2 3

# The heartbeats of a leader prevent further elections.
wait 60
expect 1 role=leader term=2

# A leader also sends heartbeats if its election took some ticks.
cluster voters=1,2,3
campaign 1
tick 1 3
stabilize
wait 60
expect 1 role=leader term=2

# The votes of a majority are enough.
cluster voters=1,2,3,4,5
partition 1,2,3 4,5
campaign 1
stabilize
expect 1 role=leader

# A single server is its own majority, and needs no message to win.
cluster voters=1
campaign 1
expect 1 role=leader

# A server that was cut off has a lower term, and follows the new leader when it returns.
partition 1 2,3
campaign 2
stabilize
heal
wait 5
expect 1 role=follower leader=2
expect 2 role=leader term=3

# Only the leader of the term and a granted vote restart the election timeout. Here, server 2 votes
# for 3 in term 3. Then it refuses 4 and 5, and gets heartbeats of term 2.
cluster voters=1,2,3,4,5
campaign 1
stabilize
campaign 3
campaign 4
campaign 5
tick 2 9
deliver 3 2
tick 2 9
expect 2 role=follower
tick 1
deliver 4 2
deliver 1 2
tick 2 9
tick 1
deliver 5 2
deliver 1 2
tick 2 3
expect 2 role=candidate
""")

_REPLICATION: Final = _scripts("""
# All servers apply the proposals in the same order.
propose 1 a b
wait 3
propose 1 c
wait 3
expect 1 applied=a,b,c
expect 2 applied=a,b,c
expect 3 applied=a,b,c

# The copies of a majority are enough.
partition 1,2 3
propose 1 a
wait 3
expect 1 applied=a

# A single server commits without a message.
cluster voters=1
campaign 1
propose 1 a
wait 3
expect 1 applied=a

# The leader sends lost entries again, without a new proposal.
propose 1 a
drop
wait 5
expect 1 applied=a
expect 2 applied=a
expect 3 applied=a

# A leader without a majority commits nothing. Its entries are replaced when it returns.
wait 2
partition 1 2,3
propose 1 lost
wait 3
expect 1 applied=
campaign 2
stabilize
propose 2 kept
wait 3
heal
wait 8
expect 1 applied=kept
expect 2 applied=kept
expect 3 applied=kept

# A new leader soon commits the entries of earlier leaders, because it adds an empty entry.
wait 2
propose 1 a
deliver 1
drop
campaign 2
stabilize
wait 3
expect 2 applied=a

# An entry of an earlier term can still be replaced when a majority has it. Here, server 2 could win
# again, because its last entry has term 3. `cut` keeps the entry of term 4 from server 3.
wait 2
propose 1 a
drop
campaign 2
deliver 2
deliver 3 2
drop
campaign 1
deliver 1 3
deliver 3 1
cut
deliver 1 3
deliver 3 1
cut
deliver 1 3
deliver 3 1
wait 5
expect 1 applied=a

# A leader counts only acknowledgements of its term. Here, server 2 has acknowledged entries 4 and 5
# in term 2, and lost them in term 3.
cluster voters=1,2,3,4,5
campaign 1
stabilize
wait 2
propose 1 a b
tick 1
deliver 1 2
deliver 2 1
propose 1 c
tick 1
deliver 1 2
drop 1
campaign 3
deliver 3 4
deliver 3 5
deliver * 3
tick 3
deliver 3 2
deliver 3 1
drop * 3
drop 3
campaign 1
deliver 1 4
deliver 1 5
deliver 4 1
deliver 5 1
tick 1
deliver 2 1
deliver 1 3
deliver 3 1

# A server must not commit an entry that differs from the leader's. `cut` removes the new entries
# from the message, but not the commit index.
wait 2
partition 1 2,3
propose 1 lost
drop
campaign 2
stabilize
propose 2 kept
wait 3
heal
tick 2
cut
cut
cut
deliver 2 1
wait 5
expect 1 applied=kept
""")

_PERSISTENCE: Final = _scripts("""
# Servers that crash and restart still have all entries.
propose 1 a
wait 3
crash 1
crash 2
crash 3
restart 1
restart 2
restart 3
campaign 2
stabilize
propose 2 b
wait 3
expect 1 applied=a,b
expect 2 applied=a,b
expect 3 applied=a,b

# An entry that replaces another one during a slow write is written, too.
cluster voters=1,2,3,4,5
campaign 1
stabilize
wait 2
hold 2
propose 1 lost
tick 1
deliver 1 2
drop
campaign 3
deliver 3 4
deliver 3 5
deliver * 3
wait 5
flush 2
propose 3 kept
wait 8
expect 2 applied=kept

# A leader counts only entries that are on its disk now. Here, server 2 had others with the same
# indexes.
cluster voters=1,2,3
campaign 2
stabilize
wait 2
partition 2 1,3
propose 2 a b c
hold 2
propose 2 d
propose 2 e
campaign 3
stabilize
heal
wait 8
flush 2
wait 8
campaign 2
stabilize
wait 2
hold 2
propose 2 f
tick 2
deliver 2 1
deliver 1 2
flush 2
wait 5
expect 2 applied=f
""")

_SNAPSHOTS: Final = _scripts("""
# A server that needs entries from before the snapshot receives the snapshot.
crash 3
propose 1 a b
wait 3
snapshot 1
restart 3
wait 5
propose 1 c
wait 3
expect 1 applied=a,b,c
expect 3 applied=c

# A snapshot does not remove later entries, which the server may have acknowledged.
propose 1 a b
deliver 1 3
cut
deliver 1 2
deliver 2 1
drop
snapshot 1
tick 1
deliver 1 3
wait 3
expect 1 applied=a,b

# A server restores a snapshot before it applies later entries, although its disk is slow.
crash 3
propose 1 a b
wait 3
snapshot 1
restart 3
hold 3
wait 3
campaign 2
stabilize
wait 3
flush 3
propose 2 c
wait 5
expect 2 applied=a,b,c

# A delayed snapshot does not replace a newer one.
crash 3
propose 1 a
wait 3
snapshot 1
restart 3
hold 3
wait 3
propose 1 b
tick 1
deliver 1 2
deliver 2 1
snapshot 1
tick 1
reverse
deliver 1 3
flush 3
wait 3
propose 1 c
wait 5
expect 1 applied=a,b,c

# A server accepts an Append whose entry `prev` is in its snapshot. Here, the leader has not heard
# that server 3 has the entries.
propose 1 a b
deliver 1
drop 3 1
deliver 2 1
tick 1
deliver 1
drop
snapshot 3
propose 1 c
wait 5
expect 3 applied=a,b,c

# Late duplicates do no harm while a server writes a snapshot.
crash 3
propose 1 a
wait 3
snapshot 1
propose 1 b
wait 3
restart 3
hold 3
wait 1
campaign 2
stabilize
wait 3
replay 3
flush 3
wait 3
replay 3
expect 3 leader=2

# A server restarts from its snapshot and the entries after it.
propose 1 a
wait 3
snapshot 1
propose 1 b
wait 3
crash 1
restart 1
wait 40
expect 1 applied=b
""")

STEPS: Final = (
    Step(
        "elections",
        "tick and step",
        _ELECTIONS,
        'raft/lab/learn-raft.md, "Elections"',
        has_proposals=False,
        has_crashes=False,
    ),
    Step(
        "replication",
        "propose, ready and applied",
        _REPLICATION,
        'raft/lab/learn-raft.md, "Conflicting logs"',
        has_crashes=False,
    ),
    Step(
        "persistence",
        "ready and written",
        _PERSISTENCE,
        'raft/lab/learn-raft.md, "Persistence"',
    ),
    Step(
        "snapshots",
        "snapshot_saved",
        _SNAPSHOTS,
        'raft/lab/more-raft.md, "Slow followers and snapshots"',
        has_snapshots=True,
    ),
)
