"""An interactive lab that runs real Raft servers in a terminal. Run `python -m raft.lab`.

raft/lab/learn-raft.md uses it to teach Raft, and the consensus core's tests use it too.

- `cluster` defines the commands, such as `deliver 1 2`, and their output. Start reading there.
- `server` is a single server with an in-memory disk.
- `library` loads the scripts in the `scripts` directory, and `mutants` disables Raft rules.
- `session` adds the interactive commands, `drawing` renders the logs, and `prompt` is the REPL.
"""
