"""Built-in replicated objects: dictionaries, counters, queues and locks.

    server = raft.Server(1, Objects(), "server1", url, founders=urls)
    async with server:
        await Counter(server, "visits").add(1)

With a `raft.BlockingServer`, the methods need no `await`. An object is created on first use, and
its values must be JSON-serializable. `Objects` is the state machine, and the other classes
send it commands. `Handle`, their base class, describes the `timeout` that every method accepts.

For type checking, containers take their value type as a parameter, as in `Dict[int]`. The server
type is inferred, but an annotation needs it too: `Dict[int, raft.BlockingServer[Any]]`.
"""

from raft.objects.containers import Counter, Dict, Queue
from raft.objects.lock import Lock
from raft.objects.state import Objects

__all__ = ["Counter", "Dict", "Lock", "Objects", "Queue"]
