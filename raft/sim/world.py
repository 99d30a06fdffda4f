"""The state that a whole simulation shares: its clock, random numbers, checkers and trace.

Each component has its own random number generator, so that changing one component does not alter
the random choices of the others. The trace has one line per event, and for a given seed it is
identical on every machine.
"""

import hashlib
import logging
import random
from collections import Counter
from collections.abc import Callable

from raft.codec import decode_envelopes
from raft.sim.checkers import Facts
from raft.sim.clock import NANOSECONDS, SECOND, Clock
from raft.sim.describe import describe_envelope
from raft.sim.options import Options

Say = Callable[[str], None]


class World:
    def __init__(self, options: Options, say: Say | None = None) -> None:
        """Create the state for a run. `say` receives each line of the trace."""
        self.options = options
        self.clock = Clock()
        self.facts = Facts(lambda: self.clock.now * NANOSECONDS)
        # Whether all faults have been cleared.
        self.is_healed = False
        # How many times each kind of event has occurred.
        self.counts: Counter[str] = Counter()
        self._hash = hashlib.blake2b(digest_size=8)
        self._say = say
        self.logger = logging.Logger("raft.sim", logging.CRITICAL if say is None else logging.INFO)
        if say is not None:
            self.logger.addHandler(_Lines(self.show))

    def stream(self, name: str) -> random.Random:
        """Return a new random number generator, seeded from the run's seed and `name`."""
        return random.Random(f"{name} {self.options.seed}")

    def trace(self, line: str) -> None:
        """Add an event to the trace."""
        self._hash.update(b"%d %b\n" % (self.clock.now, line.encode()))
        if self._say is not None:
            self.show(line)

    def trace_frame(self, sender: int, recipient: int, frame: bytes) -> None:
        """Add the delivery of a message to the trace."""
        self._hash.update(b"%d %d %d %b\n" % (self.clock.now, sender, recipient, frame))
        if self._say is not None:
            for envelope in decode_envelopes(frame):
                self.show(describe_envelope(envelope, complete=True))

    def show(self, line: str) -> None:
        """Pass a timestamped line to `say`, without including it in the trace hash."""
        if self._say is not None:
            self._say(f"{self.clock.now / SECOND:10.6f} {line}")

    def count(self, what: str) -> None:
        self.counts[what] += 1

    @property
    def trace_hash(self) -> str:
        return self._hash.hexdigest()


class _Lines(logging.Handler):
    """Forwards the log messages of `raft` to `say`. They do not affect the trace hash."""

    def __init__(self, say: Say) -> None:
        super().__init__()
        self._line = say

    def emit(self, record: logging.LogRecord) -> None:
        self._line(record.getMessage())
