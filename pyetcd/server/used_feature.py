"""The record that ends the chance of a rollback: the first use of a new command version.

Upgrading all members only permits new commands. Until one of them is applied, the log and the
snapshots stay readable for the previous release.
"""

from typing import Final, NamedTuple

# Release 1.2 keeps no record, so its versions count as used once all members understand them.
UNRECORDED_VERSION: Final = 3


class UsedFeature(NamedTuple):
    """The first log entry with the highest command version so far."""

    version: int
    # The name of the command, for releases that do not know it
    command: str
    raft_index: int

    @staticmethod
    def decode(value: object) -> "UsedFeature":
        """Return the record in a value of msgpack. Raises ValueError."""
        match value:
            case [int(version), str(command), int(raft_index), *_]:
                return UsedFeature(version, command, raft_index)
            case _:
                raise ValueError("invalid record of a used feature")

    def describe(self) -> str:
        """Return what has happened, as a clause."""
        return f"log entry {self.raft_index} used {self.command} (command version {self.version})"
