"""Records the first use of a new command version, after which a rollback is impossible.

Upgrading all members allows new commands, but does not by itself prevent a rollback. Until a new
command is applied, the previous release can still read the log and the snapshots.
"""

from typing import Final, NamedTuple

# The highest command version whose use is not recorded.
# Versions up to this one count as used once all members understand them.
UNRECORDED_VERSION: Final = 3


class UsedFeature(NamedTuple):
    """The first log entry with the highest command version so far."""

    version: int
    # The command's name, stored so that a member can report a command that it does not know
    command: str
    raft_index: int

    @staticmethod
    def decode(value: object) -> UsedFeature:
        """Parse a record from a decoded msgpack value. Raises ValueError if it is malformed."""
        match value:
            case [int(version), str(command), int(raft_index), *_]:
                return UsedFeature(version, command, raft_index)
            case _:
                raise ValueError("invalid record of a used feature")

    def describe(self) -> str:
        """Describe the record in a clause that can be embedded in a message."""
        return f"log entry {self.raft_index} used {self.command} (command version {self.version})"
