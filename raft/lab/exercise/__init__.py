"""The exercise in learn-raft.md, in which readers write their own core and a judge checks it.

- `skeleton.txt` is the file that the reader fills in.
- `steps` has the scripts for the four steps. `search` runs the commands that `random_commands`
  generates, and shrinks any sequence that exposes a bug.
- `judge` checks the rules. `adapter` gives the reader's core the interface of the real one.
- `watchdog` interrupts infinite loops, and `report` explains the first mistake.
"""

from raft.lab.exercise.adapter import find_voters

__all__ = ["find_voters"]
