"""Checks safety across all servers and the whole run, and raises `Unsafe` if any check fails.

- The five properties in the thesis (figure 3.2) hold: Election Safety, Leader Append-Only, Log
  Matching, Leader Completeness and State Machine Safety.
- A server's votes and acknowledgements are on its disk before it sends them.
- A committed entry is on the disks of a quorum.
- A leader confirms a read only if it has heard from a quorum since the read began.
- A restarted server recovers everything that was durable.
- Cluster time never runs faster than real time.

`raft.sim.checked_core`, `raft.sim.process` and `raft.sim.server` report each event to `Facts`.
"""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Final

from raft.codec import Batch
from raft.consensus.cluster_time import PAUSE_SECONDS
from raft.consensus.core import Core
from raft.consensus.invariants import Moment, check
from raft.consensus.leader import Leader
from raft.consensus.quorum import has_quorum
from raft.interfaces import Recovered, Write
from raft.messages import AppendResponse, CommitTo, Envelope, Heartbeat, TimeoutNow, VoteResponse
from raft.sim.errors import Unsafe
from raft.storage.recovery import LogImage
from raft.types import CONFIG, NO_ENTRY, Configuration, Entry, EntryID

# Messages that must not be sent until the state they refer to is durable.
_PROMISES: Final = (AppendResponse, Heartbeat, CommitTo, VoteResponse, TimeoutNow)


@dataclass(slots=True)
class Durable:
    """The durable state of one server."""

    image: LogImage = field(default_factory=LogImage)
    # The write in flight, which may or may not survive a crash.
    writing: Write | None = None

    def holds(self, raft_index: int, term: int) -> bool:
        """Return whether the entry is on the disk, or included in a snapshot."""
        image = self.image
        if raft_index <= image.base_index:
            return True
        position = raft_index - image.base_index - 1
        return position < len(image.entries) and image.entries[position].term == term


class Facts:
    """The history of the run so far, against which each new event is checked."""

    def __init__(self, clock: Callable[[], int]) -> None:
        """Start with an empty history. `clock` returns the simulation's time in nanoseconds."""
        self._clock = clock
        # For each entry, its cluster time and the simulated time at which a leader appended it.
        self._times: dict[EntryID, tuple[int, int]] = {}
        # When each leader was last seen with an entry that was slow to commit, or without space
        self._stalled_at: dict[int, int] = {}
        # For each term, when the pause after its election must be over
        self._resumes_at: dict[int, int] = {}
        # For Election Safety: the leader of each term, and the vote cast by each (voter, term).
        self.leaders: dict[int, int] = {}
        self.votes: dict[tuple[int, int], int] = {}
        # For Log Matching: every entry written so far, with the term of the preceding entry.
        self.entries: dict[EntryID, tuple[Entry, int]] = {}
        # For State Machine Safety: the term of each committed entry, by index. Index 0 is unused.
        self.committed: list[int] = [0]
        # The term of the leader that committed each entry, by index.
        self.committed_in: list[int] = [0]
        # The checksum of the state machine, by applied index.
        self.fingerprints: dict[int, int] = {}
        self.durable: dict[int, Durable] = {}
        # The newest configuration that any server has applied, and its index.
        self.configuration = Configuration()
        self.configuration_index = 0
        self.steps = 0
        # The step in which each (server, context) asked for a read index.
        self._asked: dict[tuple[int, int], int] = {}
        # The step of the latest message for each (recipient, sender, term).
        self._heard: dict[tuple[int, int, int], int] = {}

    @property
    def last_committed(self) -> int:
        """The highest index that any server knows to be committed."""
        return len(self.committed) - 1

    # -------------------------------------------------------------------------------- one step

    def after_step(self, before: Moment, core: Core) -> Moment:
        """Check a server after an input, and return the `Moment` to pass as `before` next time."""
        self.steps += 1
        try:
            after = check(before, core)
        except AssertionError as error:
            raise Unsafe(f"server {core.server_id:x}: {error}") from error
        role = core._elections.role
        if isinstance(role, Leader) and role.is_out_of_room:
            self._stalled_at[core.server_id] = self._clock()
        if after is before:
            return after
        if after.commit_index > before.commit_index:
            self._see_commit(before.commit_index, core)
        if after.role == "leader" and before.commit_index < before.last_index:
            self._see_wait(max(before.commit_index + 1, core.log.base.index), core)
        if after.role == "leader" and after.last_index > before.last_index:
            self._see_times(before.last_index + 1, core)
        if "candidate" in after.role and (before.role, before.term) != (after.role, after.term):
            self._see_candidate(core)
        if after.role == "leader" and (before.role != "leader" or before.term != after.term):
            self._see_leader(core)
        return after

    def came_up(self, core: Core) -> None:
        """Check the committed entries of a server that has just started."""
        log = core.log
        if len(self.committed) == 1 and log.commit_index:
            # A new cluster's bootstrap entries are committed from the start. Entries covered by a
            # snapshot get the placeholder term 0, which is never read.
            self.committed += [0] * log.base.index
            first_index = log.base.index + 1
            self.committed += [
                log.term(index) for index in range(first_index, log.commit_index + 1)
            ]
            self.committed_in = self.committed.copy()
        self._see_commit(log.base.index, core)

    def _see_candidate(self, core: Core) -> None:
        """Check that a candidate is a voter and has applied all committed membership changes."""
        own, log, configuration = core.server_id, core.log, core.configuration
        if own not in (*configuration.voters, *configuration.voters_outgoing):
            raise Unsafe(f"{own:x} is a candidate, but not a voter of {configuration}")
        for entry in log.slice(log.applied_index + 1, 1 << 62):
            if entry.index <= log.commit_index and entry.kind == CONFIG:
                raise Unsafe(f"{own:x} is a candidate and has not applied change {entry.index}")

    def _see_leader(self, core: Core) -> None:
        """Check Election Safety and Leader Completeness."""
        own, log = core.server_id, core.log
        other = self.leaders.setdefault(core.term, own)
        if other != own:
            raise Unsafe(f"{other:x} and {own:x} both lead term {core.term}")
        voters = [
            voter
            for (voter, term), candidate in self.votes.items()
            if (term, candidate) == (core.term, own)
        ]
        if not has_quorum(core.configuration, voters):
            raise Unsafe(f"{own:x} leads term {core.term} by the votes of {voters} alone")
        for raft_index in range(log.base.index + 1, len(self.committed)):
            term = self.committed[raft_index]
            # Ignore entries committed in later terms. This server may legitimately lack them if it
            # was paused during its election and has since been superseded.
            if self.committed_in[raft_index] < core.term and not log.matches(raft_index, term):
                raise Unsafe(
                    f"{own:x} leads term {core.term} without the committed {raft_index}@{term}"
                )

    def _see_wait(self, raft_index: int, core: Core) -> None:
        """Note if a leader's oldest uncommitted entry has waited long enough to stop its time."""
        _, appended_at = self._times.get(EntryID(raft_index, core.log.term(raft_index)), (0, 0))
        # Only half of the limit, because the leader measures the wait in whole ticks.
        if self._clock() - appended_at > PAUSE_SECONDS / 2 * 1e9:
            self._stalled_at[core.server_id] = self._clock()

    def _see_times(self, first_index: int, core: Core) -> None:
        """Check that cluster time keeps pace with real time in a leader's new entries."""
        log, now, config = core.log, self._clock(), core._state.config
        pause = round(config.election_pause_seconds * 1e9)
        resumes_at = self._resumes_at.setdefault(core.term, now + pause)
        for raft_index in range(first_index, log.last_index + 1):
            before = EntryID(raft_index - 1, log.term(raft_index - 1))
            before_time, before_at = self._times.get(before, (log.time(raft_index - 1), 0))
            time, most = log.time(raft_index), now - before_at
            # The lower bound is loose, because cluster time may fall behind after a pause and does
            # not advance while there is no leader, or none that can commit.
            least = min(most, max(now - resumes_at, 0), config.election_nanoseconds)
            may_pause = self._stalled_at.get(core.server_id, -1) >= before_at
            if (
                not (0 if may_pause or before.term != core.term else least)
                <= time - before_time
                <= most
            ):
                raise Unsafe(f"{most} ns after {before}, cluster time goes {before_time} -> {time}")
            self._times[EntryID(raft_index, core.term)] = time, now

    def _see_commit(self, known_index: int, core: Core) -> None:
        """Check that all servers commit the same entries, and only after a quorum stores them."""
        log, committed = core.log, self.committed
        # Skip compacted entries, which were checked earlier or arrived in a snapshot.
        first_index = max(known_index, log.base.index) + 1
        if first_index > len(committed):
            raise Unsafe(f"{core.server_id:x} has a snapshot with entries that are not committed")
        for raft_index in range(first_index, log.commit_index + 1):
            term = log.term(raft_index)
            if raft_index < len(committed):
                if committed[raft_index] != term:
                    raise Unsafe(
                        f"{core.server_id:x} commits {raft_index}@{term}, another server "
                        f"{raft_index}@{committed[raft_index]}"
                    )
            else:
                if core.role != "leader":
                    raise Unsafe(f"{core.server_id:x} commits {raft_index}@{term} before a leader")
                committed.append(term)
                self.committed_in.append(core.term)
                self._require_quorum(core, raft_index, term)

    def _require_quorum(self, core: Core, raft_index: int, term: int) -> None:
        holders = [
            server_id
            for server_id, durable in self.durable.items()
            if durable.holds(raft_index, term)
        ]
        if not has_quorum(core.configuration, holders):
            raise Unsafe(
                f"{core.server_id:x} commits {raft_index}@{term}, which only {holders} have on "
                f"disk, in {core.configuration}"
            )

    # ----------------------------------------------------------------------------------- reads

    def asked(self, server_id: int, context: int) -> None:
        self._asked[server_id, context] = self.steps

    def heard(self, envelope: Envelope) -> None:
        self._heard[envelope.recipient, envelope.sender, envelope.term] = self.steps

    def confirmed(self, core: Core, requester: int, context: int) -> None:
        """Check the evidence for a read, because a read that lacks it is only rarely stale."""
        own, began = core.server_id, self._asked[requester, context]
        witnesses = [
            server_id
            for server_id in core.configuration.servers
            if server_id == own or self._heard.get((own, server_id, core.term), -1) >= began
        ]
        if not has_quorum(core.configuration, witnesses):
            raise Unsafe(
                f"{own:x} confirms a read of {requester:x}, but has heard only from {witnesses}"
                f" since it began, in {core.configuration}"
            )

    # --------------------------------------------------------------------------------- the disk

    def begin_write(self, core: Core, write: Write) -> None:
        """Record that a server has begun a write, and check its entries for Log Matching."""
        self.durable[core.server_id].writing = write
        if not write.entries:
            return
        if core.role == "leader" and any(entry.kind == CONFIG for entry in write.entries):
            self._require_one_change(core)
        prev_term = self._term_before(core, write.entries[0].index)
        for entry in write.entries:
            seen = (entry, prev_term)
            other = self.entries.setdefault(EntryID(entry.index, entry.term), seen)
            if other != seen:
                raise Unsafe(f"{core.server_id:x} has {seen}, another server has {other}")
            prev_term = entry.term

    def _require_one_change(self, core: Core) -> None:
        """Check that at most one configuration change is pending (thesis 4.1)."""
        log = core.log
        entries = log.slice(log.applied_index + 1, 1 << 62)
        changes = [entry.index for entry in entries if entry.kind == CONFIG]
        if len(changes) > 1:
            raise Unsafe(f"{core.server_id:x} has several changes in flight: {changes}")

    def end_write(self, server_id: int, write: Write) -> None:
        """Record that a write is durable."""
        durable = self.durable[server_id]
        assert durable.writing is write, f"{write} has ended, but {durable.writing} has begun"
        durable.image.replay(Batch(write.snapshot, write.entries, write.hard_state))
        durable.writing = None

    def promised(self, envelope: Envelope, core: Core) -> None:
        """Check that the state a message refers to is durable before the message is sent."""
        message, sender = envelope.message, envelope.sender
        if not isinstance(message, _PROMISES):
            return
        match message:
            case VoteResponse(granted=True):
                hard_state = self.durable[sender].image.hard_state
                if (hard_state.term, hard_state.vote) != (envelope.term, envelope.recipient):
                    raise Unsafe(f"{envelope} leaves, but on disk is {hard_state}")
                key = (sender, envelope.term)
                other = self.votes.setdefault(key, envelope.recipient)
                if other != envelope.recipient:
                    raise Unsafe(
                        f"{sender:x} votes for {other:x} and {envelope.recipient:x} "
                        f"in term {envelope.term}"
                    )
            case AppendResponse(match_index=match_index) if match_index > 0:
                last = self.durable[sender].image.last
                if match_index > last.index:
                    raise Unsafe(f"{envelope} leaves, but the log on disk ends at {last}")
            case Heartbeat(commit=commit) | CommitTo(commit=commit) if commit > 0:
                term = core.log.term(commit) if commit > core.log.base.index else 0
                if term and not self.durable[envelope.recipient].holds(commit, term):
                    raise Unsafe(f"{envelope} leaves, and the recipient has no {commit}@{term}")
            case TimeoutNow():
                # Skip this check after an aborted transfer, since the leader's log may have grown.
                status, last = core.status(), core.log.last_id
                is_current = (status.term, status.transferee) == (envelope.term, envelope.recipient)
                if is_current and not self.durable[envelope.recipient].holds(*last):
                    raise Unsafe(f"{envelope} leaves, but the recipient does not hold {last}")
            case _:
                pass

    def started(self, server_id: int, recovered: Recovered) -> None:
        """Check that a starting server has recovered everything that was durable."""
        durable = self.durable.get(server_id)
        problem = ""
        if durable is None:
            durable = self.durable[server_id] = Durable()  # The server's first start.
        else:
            problem = _missing(durable.image, recovered)
        if problem and durable.writing is not None:
            write, image = durable.writing, durable.image
            longer = replace(image, entries=list(image.entries))
            longer.replay(Batch(write.snapshot, write.entries, write.hard_state))
            problem = _missing(longer, recovered) and problem
        if problem:
            raise Unsafe(f"{server_id:x} has forgotten: {problem}")
        base = recovered.snapshot.id if recovered.snapshot else NO_ENTRY
        hard_state = recovered.hard_state
        if hard_state.commit <= base.index:
            # Don't count a commit index as durable if it may come from the snapshot alone. If the
            # snapshot were corrupted later, the server would recover a lower index from its log.
            known = min(hard_state.commit, durable.image.hard_state.commit)
            hard_state = hard_state._replace(commit=known)
        durable.image = LogImage(
            base.index,
            base.term,
            list(recovered.entries),
            hard_state,
            durable.image.marker,
        )
        durable.writing = None

    # ------------------------------------------------------------------------ the state machine

    def applied(self, server_id: int, raft_index: int, fingerprint: int) -> None:
        """Check that all servers have the same state at the same index."""
        if raft_index > self.last_committed:
            raise Unsafe(f"{server_id:x} applied {raft_index}, committed {self.last_committed}")
        other = self.fingerprints.setdefault(raft_index, fingerprint)
        if other != fingerprint:
            raise Unsafe(f"the state of {server_id:x} at {raft_index} differs from other servers")

    def apply_entry(self, server_id: int, entry: Entry) -> None:
        """Check that a server applies only committed entries."""
        index, committed = entry.index, self.committed
        if index >= len(committed) or committed[index] != entry.term:
            raise Unsafe(f"{server_id:x} applies {entry}, which is not committed")
        # Entries with the same index and term are equal (Log Matching).
        seen = self.entries.get(EntryID(index, entry.term))
        if seen is not None and seen[0] != entry:
            raise Unsafe(f"{server_id:x} applies {entry}, another server has {seen[0]}")

    def configured(self, raft_index: int, configuration: Configuration) -> None:
        if raft_index > self.configuration_index:
            self.configuration_index = raft_index
            self.configuration = configuration

    def _term_before(self, core: Core, raft_index: int) -> int:
        return core.log.term(raft_index - 1) if raft_index > core.log.base.index else 0


def _missing(image: LogImage, recovered: Recovered) -> str:
    """Describe what is in `image` but missing from `recovered`, or return ""."""
    snapshot, hard_state = recovered.snapshot, recovered.hard_state
    base = snapshot.id if snapshot else NO_ENTRY
    if hard_state.term < image.hard_state.term:
        return f"term {image.hard_state.term}, found {hard_state}"
    if hard_state.term == image.hard_state.term and hard_state.vote != image.hard_state.vote:
        return f"the vote of {image.hard_state}, found {hard_state}"
    if hard_state.commit < image.hard_state.commit:
        return f"the commit index of {image.hard_state}, found {hard_state}"
    if base.index < image.marker.index:
        return f"the snapshot {image.marker}, found {base}"
    kept = [entry for entry in image.entries if entry.index > base.index]
    # Compare only the range that both logs cover, since they can start at different indexes. For
    # example, a server falls back to an older snapshot if the newest one is corrupt.
    if kept == [entry for entry in recovered.entries if entry.index > image.base_index]:
        return ""
    if _replaced(image, base) and not recovered.entries:
        return ""
    found = recovered.entries[-1] if recovered.entries else base
    return f"the log up to {image.last}, found one up to {found.index}@{found.term}"


def _replaced(image: LogImage, base: EntryID) -> bool:
    """Return whether a snapshot up to `base` replaces the whole log."""
    if base.index <= image.base_index:
        return False
    position = base.index - image.base_index - 1
    return position >= len(image.entries) or image.entries[position].term != base.term
