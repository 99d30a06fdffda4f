"""Well-formed messages that no correct server sends must not stop a server.

The peer port of a cluster without TLS accepts messages from anyone.
"""

from random import Random

import pytest

from raft.codec import DecodeError, decode_envelopes, encode_envelopes
from raft.consensus.core import Core
from raft.errors import ProposalDropped
from raft.membership import ADD_LEARNER, ADD_VOTER, REMOVE, Change, ConfigChange, encode_change
from raft.messages import (
    Append,
    AppendReject,
    AppendResponse,
    CommitTo,
    Envelope,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    Message,
    Poll,
    PollResponse,
    PreVote,
    PreVoteResponse,
    ProbeDisk,
    Propose,
    ProposeReject,
    ReadIndex,
    ReadIndexResponse,
    TimeoutNow,
    Vote,
    VoteResponse,
)
from raft.types import CONFIG, NOOP, NORMAL, Configuration, Entry, EntryID, SnapshotMeta
from tests.raft.runtime.driver_world import World, entry

CONFIGURATIONS = [
    Configuration((1, 2, 3)),
    Configuration((1,)),
    Configuration((2, 3, 4), learners=(1,)),
    Configuration((1, 4), voters_outgoing=(1, 2, 3), learners_next=(2,)),
    Configuration((), learners=(1, 9)),
    Configuration((1, 2), learners=(2,)),
]
CHANGES = [
    encode_change(ConfigChange(changes))
    for changes in (
        (),
        (Change(ADD_VOTER, 4),),
        (Change(REMOVE, 1),),
        (Change(ADD_LEARNER, 2), Change(ADD_VOTER, 5)),
    )
]


class Attacker:
    """Creates random messages that are close to the state of the recipient."""

    def __init__(self, rng: Random, core: Core) -> None:
        self._rng = rng
        self._core = core

    def envelope(self) -> Envelope:
        term = self._core.term + self._rng.choice([-1, 0, 0, 0, 0, 0, 0, 1, 2])
        return Envelope(self._rng.choice([2, 2, 3, 9]), 1, max(term, 1), self._message())

    def _message(self) -> Message:
        rng, number = self._rng, self._number
        granted = rng.random() < 0.7
        makers = (
            lambda: PreVote(*self._entry_id()),
            lambda: PreVoteResponse(granted, *self._entry_id()),
            lambda: Vote(*self._entry_id(), transfer=granted),
            lambda: VoteResponse(granted, *self._entry_id()),
            lambda: TimeoutNow(),
            lambda: ProbeDisk(),
            lambda: Poll(number() + 1),
            lambda: PreVote(*self._entry_id(), poll_round=number() + 1),
            lambda: PollResponse(number() + 1, number()),
            self._append,
            self._append,
            self._append,
            lambda: AppendResponse(number()),
            lambda: AppendReject(number(), *self._entry_id()),
            lambda: CommitTo(number() or 1),
            lambda: Heartbeat(number(), number()),
            lambda: HeartbeatResponse(number()),
            self._install,
            lambda: Propose([(NORMAL, b"x"), (CONFIG, rng.choice([b"?", *CHANGES]))]),
            lambda: ProposeReject("no", [(NORMAL, b"x")]),
            lambda: ReadIndex(number() + 1),
            lambda: ReadIndexResponse(number() + 1, number() + 1),
        )
        return rng.choice(makers)()

    def _number(self) -> int:
        log = self._core.log
        near = [log.base.index, log.commit_index, log.last_index, log.last_index + 1]
        return self._rng.choice([*near, *near, self._rng.randrange(12), 1 << 62])

    def _entry_id(self) -> EntryID:
        raft_index = self._number()
        log = self._core.log
        term = log.term(raft_index) if raft_index >= log.base.index else 0
        return EntryID(raft_index, term or self._rng.randrange(4)) if raft_index else EntryID(0, 0)

    def _append(self) -> Append:
        rng = self._rng
        prev_index, prev_term = self._entry_id()
        term = prev_term
        entries = []
        for position in range(rng.randrange(4)):
            term = max(1, rng.choice([term, term, self._core.term]))
            kind = rng.choice([NOOP, NORMAL, NORMAL, CONFIG])
            data = {NOOP: b"", NORMAL: b"x", CONFIG: rng.choice([b"?", *CHANGES])}[kind]
            time = rng.choice([0, 0, 5, 1 << 62])
            entries.append(Entry(prev_index + 1 + position, term, kind, data, time))
        return Append(prev_index, prev_term, self._number(), entries)

    def _install(self) -> InstallSnapshot:
        raft_index, term = self._entry_id()
        configuration = self._rng.choice(CONFIGURATIONS)
        return InstallSnapshot(SnapshotMeta(raft_index or 1, term or 1, configuration, 0))


def do_normal_work(world: World, rng: Random) -> None:
    match rng.randrange(8):
        case 0 | 1:
            for _ in range(rng.choice([1, 12])):
                world.driver.tick()
        case 2 | 3 | 4:
            world.disk.complete()
        case 5:
            world.driver.save_snapshot()
        case 6 if world.saves:
            world.saves.pop(0)()
        case _:
            try:
                world.core.propose(b"mine")
            except ProposalDropped:
                pass


@pytest.mark.sampled
@pytest.mark.every_build
@pytest.mark.parametrize("role", ["leader", "follower", "alone", "new"])
def test_server_survives_forged_messages(role: str) -> None:
    for seed in range(30):
        rng = Random(f"{role} {seed}")
        voters = (1,) if role == "alone" else (1, 2, 3)
        world = World(*voters, entries=[entry(index) for index in range(2, rng.randrange(3, 8))])
        if role == "follower":
            world.follow()
        elif role != "new":
            world.lead()
        # Before the first match with a leader's log, a high commit index proves a lost log.
        world.receive(2, Append(1, 1, 1, []))
        attacker = Attacker(rng, world.core)
        for _ in range(120):
            try:
                envelopes = decode_envelopes(encode_envelopes([attacker.envelope()]))
            except DecodeError:
                do_normal_work(world, rng)
            else:
                message = envelopes[0].message
                if isinstance(message, InstallSnapshot):
                    # The transport delivers the message after the file.
                    world.disk.install_snapshot(message.meta, [b"state"])
                world.driver.step(envelopes)
            world.driver.pump()
            world.core.log.check()
