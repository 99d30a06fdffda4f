"""An interactive lab that runs real Raft servers in a terminal. Run `python -m raft.lab`.

docs/learn-raft.md explains Raft with it. The tests of the consensus core use it, too.

- `cluster` has the language: commands such as `deliver 1 2`, and their output. Begin here.
- `server` is one server with its disk in memory.
- `library` reads the scripts in the directory `scripts`, and `mutants` removes rules of Raft.
- `session` adds commands for the reader, `drawing` draws the logs, and `prompt` is the program.
"""
