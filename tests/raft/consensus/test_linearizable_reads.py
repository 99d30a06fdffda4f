"""The rounds of linearizable reads, compared with a leader that remembers all times."""

from dataclasses import dataclass, field

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raft.consensus.linearizable_reads import ReadQueue
from raft.consensus.quorum import has_quorum
from raft.types import Configuration

THREE = Configuration(voters=(1, 2, 3))


def test_response_to_a_future_heartbeat_round_is_ignored() -> None:
    """A faulty server must not confirm later reads in advance."""
    queue = ReadQueue()
    queue.acknowledged(3, 1)
    queue.add(1, context=70, commit_index=5)
    queue.begin_round()
    assert queue.take_confirmed(THREE, own_id=1) == []


@dataclass(slots=True)
class Model:
    """Server 1 leads three servers, and knows when each heartbeat and each read began."""

    queue: ReadQueue = field(default_factory=ReadQueue)
    now: int = 0
    reads: dict[int, int] = field(default_factory=dict)  # context -> time
    heartbeats: list[tuple[int, int]] = field(default_factory=list)  # (round, time)
    answered: dict[int, int] = field(default_factory=dict)  # server -> time of that heartbeat

    def is_confirmed(self, context: int) -> bool:
        """Return whether a quorum has answered heartbeats that began after the read."""
        servers = {server for server, when in self.answered.items() if when > self.reads[context]}
        return has_quorum(THREE, {1, *servers})

    def run(self, kind: str, number: int) -> None:
        self.now += 1
        if kind == "read":
            self.reads[self.now] = self.now
            self.queue.add(1, context=self.now, commit_index=self.now)
        elif kind == "heartbeat":
            self.heartbeats.append((self.queue.begin_round(), self.now))
        elif self.heartbeats:
            server = 2 + number % 2
            read_round, when = self.heartbeats[number % len(self.heartbeats)]
            self.queue.acknowledged(server, read_round)
            self.answered[server] = max(self.answered.get(server, 0), when)


STEPS = st.lists(
    st.tuples(st.sampled_from(["read", "heartbeat", "answer", "answer"]), st.integers(0, 40)),
    max_size=25,
)


@pytest.mark.slow
@pytest.mark.every_build
@settings(max_examples=100, deadline=None)
@given(STEPS)
def test_read_is_confirmed_as_soon_as_a_quorum_acknowledges_a_later_heartbeat(
    steps: list[tuple[str, int]],
) -> None:
    model = Model()
    for kind, number in steps:
        model.run(kind, number)
        model.queue.check()
        for read in model.queue.take_confirmed(THREE, own_id=1):
            assert model.is_confirmed(read.context), f"{read} is confirmed too early"
            del model.reads[read.context]
        late = [context for context in model.reads if model.is_confirmed(context)]
        assert not late, f"reads {late} are not confirmed"
