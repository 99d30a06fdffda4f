"""Compares the results of `apply`, which is cheap enough to do often.

`apply` can break its rule: it uses a clock, or the program was changed on some servers only. Then
the same commands usually have other results, too. So each server keeps a digest of all results.

1. A server that has started proposes a question. So does the leader after a thousand commands, or
   with the first one after ten seconds.
2. All servers answer it with their digest at this entry. The answers are entries, too.
3. If two answers differ, the servers compare their whole states right away. Only these count,
   because a program may return something of its own on each server.

Step 3 is the job of `state_check`. While a server of release 1.1 is in the cluster, this module
also takes part in the comparison of that release, in which a server that differs from the majority
stops.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple, TypeAlias, cast
from zlib import crc32

import msgpack

from raft.codec import pack, unpack
from raft.errors import CaptureFailed, RaftError
from raft.runtime.application import Runner
from raft.runtime.state_digest import ByteSum
from raft.types import Entry

# Each entry begins with a key of 16 bytes. The end of this one changes with the digests.
CHECK_KEY: Final = b"raft.Server:sum1"
_BLOCK_COMMANDS: Final = 1_000
_QUESTIONS_KEPT: Final = 16
# A list or dictionary with more items counts without its content.
_MOST_ITEMS: Final = 100
_CONTAINERS: Final = (dict, list, tuple)
# The cluster time between two questions, and between two comparisons of states, in nanoseconds. A
# large state takes long.
_PAUSE: Final = 10_000_000_000
ADVICE: Final = (
    "If you have changed the program, pass a higher `version` to raft.Server, and see 'Change your "
    "program' in docs/raft-library.md. Otherwise, `apply` uses a clock, random numbers, files or "
    "the order of a set, or a machine is faulty. Keep all directories until you know which state "
    "is right"
)
STATES_DIFFER: Final = f"the states of the servers differ. {ADVICE}"
INCOMPLETE_CAPTURE: Final = (
    "`apply` returns different results on the servers, although `capture` returns the same. If "
    "that is not intended, `capture` omits part of the state"
)

log = logging.getLogger(__name__)

# Two checksums. For results: those of all commands, or None after a snapshot of an earlier release,
# and those since the cluster has a version. For a state: with and without the order of its bytes.
Digests: TypeAlias = tuple[int | None, int]


class StatesDiffer(RaftError):
    """The state of this server is not that of the majority."""


class _Answer(NamedTuple):
    # The index of the entry at which the digests were made.
    question: int
    # Whether the digests are those of the whole state.
    is_state: bool
    server_id: int
    # The version of the program. Different ones can have different results and snapshots.
    version: int
    digests: Digests


class ConsistencyCheck:
    """The digests of the results, and the latest answers of all servers.

    Invariants:
      1. The answers of a server follow from its program, its log and its snapshot alone.
    """

    def __init__(
        self,
        server_id: int,
        version: int,
        application: Runner[Any],
        propose: Callable[[bytes], None],
        on_block: Callable[[], None],
        *,
        is_current: Callable[[], bool],
        compare_states: Callable[[], object],
    ) -> None:
        """`propose` may lose an entry. `on_block` is called when the leader should ask.

        `is_current` returns whether all servers take part in `compare_states`.
        """
        self.digests: Digests = (0, 0)
        # Whether the entries from before the start are applied.
        self.is_live = False
        self._server_id = server_id
        self._version = version
        self._application = application
        self._propose = propose
        self._on_block = on_block
        self._is_current = is_current
        self._ask_for_states = compare_states
        # Digests of results never converge again, so they trigger only one extra comparison.
        self._has_asked_for_states = False
        self._pack = msgpack.Packer(default=lambda _: None, unicode_errors="surrogatepass").pack
        self._count = 0
        # The cluster time at which the leader asks again.
        self._next_question = 0
        # The answers in the log, by question and server.
        self._answers: dict[int, dict[int, _Answer]] = {}
        # The digests of this server's state by question.
        self._own: dict[int, int] = {}
        # The latest question whose answers differ.
        self._doubtful = 0
        # The last question about the states, and the cluster time of the next one.
        self._compared = 0
        self._next_comparison = 0
        self._warnings: set[str] = set()

    def begin(self) -> None:
        """Begin the second digest, when the cluster gets its first version."""
        self.digests = self.digests[0], 0
        self._on_block()

    def add(self, result: object, time: int) -> None:
        """Add the result of a command of this cluster time.

        Objects of the program's own classes do not count.
        """
        data = self._encode(_shorten(result))
        first, second = self.digests
        self.digests = None if first is None else crc32(data, first), crc32(data, second)
        self._count += 1
        if self._count % _BLOCK_COMMANDS == 0 or time >= self._next_question:
            self._next_question = time + _PAUSE
            self._on_block()

    def ask(self) -> None:
        """Let all servers compare their digests."""
        self._propose(CHECK_KEY)

    def summarize(self) -> Digests:
        """Return the digests of the results so far, and of the application's `state_digest`."""
        first, second = self.digests
        try:
            summary = self._application.state_digest()
        except Exception as error:
            # Otherwise, a mistake in this method would end all servers, at each start again.
            self._warn(f"state_digest raised {error!r}, so its value is not compared")
            summary = None
        return first, crc32(self._encode(summary), second)

    def take(self, entry: Entry, voters: tuple[int, ...]) -> None:
        """Handle a question or an answer. Raises StatesDiffer."""
        data = entry.data[len(CHECK_KEY) :]
        if not data:
            self._answer(entry.index, is_state=False, digests=self.summarize())
            return
        answer = _Answer(*cast("tuple[int, bool, int, int, Digests]", unpack(data)))
        answers = self._answers.setdefault(answer.question, {})
        answers[answer.server_id] = answer
        if len(self._answers) > _QUESTIONS_KEPT:
            oldest = min(self._answers)
            del self._answers[oldest]
            self._own.pop(oldest, None)
        known = [it for it in answers.values() if it.server_id in voters]
        same = [it.digests for it in known if it.version == answer.version]
        differs = digests_differ(same)
        is_new = differs and answer.question > self._doubtful
        if is_new:
            self._doubtful = answer.question
        if answer.is_state:
            if is_new:
                self._warn(STATES_DIFFER)
            if answer.version == self._version:
                self._compare_states(answer.question, Counter(it for _, it in same), len(voters))
        elif is_new and self._is_current():
            if self.is_live and not self._has_asked_for_states:
                self._has_asked_for_states = True
                self._ask_for_states()
        elif is_new and not self._were_equal() and entry.time >= self._next_comparison:
            self._compared = entry.index
            self._next_comparison = entry.time + _PAUSE
            digests = self._digest_state()
            self._own[entry.index] = digests[1]
            self._answer(entry.index, is_state=True, digests=digests)
        elif not differs and len({it.digests[0] for it in known} - {None}) > 1:
            self._warn(
                "two versions of the program return different results for the same commands."
                " `apply` must keep its old behaviour until `context.version` is the new version"
            )

    def _compare_states(self, question: int, digests: Counter[int], voters: int) -> None:
        [(most, count)] = digests.most_common(1) or [(0, 0)]
        # What this server has answered before a restart may come from another program.
        if 2 * count > voters and self._own.get(question, most) != most:
            raise StatesDiffer(
                f"the state of this server after entry {question} differs from the majority's. "
                f"{ADVICE}"
            )

    def _were_equal(self) -> bool:
        """Return whether the last comparison of states has found no difference."""
        answers = self._answers.get(self._compared, {}).values()
        were_equal = len({it.digests for it in answers}) == 1
        if were_equal:
            self._warn(INCOMPLETE_CAPTURE)
        return were_equal

    def _warn(self, text: str) -> None:
        """Log a problem once, and not again when the log is applied after a restart."""
        if self.is_live and text not in self._warnings:
            self._warnings.add(text)
            log.error("%s", text)

    def _answer(self, question: int, *, is_state: bool, digests: Digests) -> None:
        answer = _Answer(question, is_state, self._server_id, self._version, digests)

        def send() -> None:
            if self._server_id not in self._answers.get(question, {}):
                self._propose(CHECK_KEY + pack(answer))

        # Later, because after a restart the answer may be one of the next entries.
        asyncio.get_running_loop().call_soon(send)

    def _encode(self, value: object) -> bytes:
        try:
            return cast("bytes", self._pack(value))
        except (ValueError, TypeError, OverflowError, RecursionError):
            return b""

    def _digest_state(self) -> Digests:
        """Return a digest of the state, and one that does not depend on the order of its bytes.

        Each server can capture an equal set in another order. So only the second one ends a server.
        """
        digest, byte_sum = 0, ByteSum()
        try:
            for chunk in self._application.capture()[0]:
                digest = crc32(chunk, digest)
                byte_sum.add(chunk)
        except CaptureFailed:
            return 0, 0
        return digest, byte_sum.value


def digests_differ(digests: Iterable[Digests]) -> bool:
    """Return whether any of the digests that are known differ."""
    return any(len({*column} - {None}) > 1 for column in zip(*digests, strict=True))


def _shorten(result: object) -> object:
    """Replace a large result or its large parts by their length: it can be the whole state."""
    if not isinstance(result, _CONTAINERS):
        return result
    if len(result) > _MOST_ITEMS:
        return len(result)
    parts = result.values() if isinstance(result, dict) else result
    for part in parts:
        if isinstance(part, _CONTAINERS) and len(part) > _MOST_ITEMS:
            return [len(it) if isinstance(it, _CONTAINERS) else it for it in parts]
    return result
