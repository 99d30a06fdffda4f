"""The exercise of docs/learn-raft.md: readers write their own core, and a judge checks it.

- `skeleton.txt` is the file that the reader fills in.
- `steps` has the scripts of the four steps. `search` runs the commands that `random_commands`
  draws, and shortens those that lead to a mistake.
- `judge` knows the rules. `adapter` gives the reader's core the attributes of a real one.
- `watchdog` interrupts endless code, and `report` explains the first mistake.
"""

from raft.lab.exercise.adapter import find_voters

__all__ = ["find_voters"]
