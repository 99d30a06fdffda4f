"""Checks a cluster as a black box by inspecting each server's state, messages and disk.

After every step, the judge works out for itself which entries are committed. It can therefore
report a violation as it happens, rather than when two state machines eventually diverge.
"""

from typing import NamedTuple

from raft.lab.exercise.adapter import find_voters
from raft.lab.exercise.mistakes import Mistake
from raft.lab.server import Checks, LabServer
from raft.messages import AppendResponse, Envelope, Vote, VoteResponse
from raft.sim.describe import describe_entries
from raft.types import Entry, EntryID, HardState


class Seen(NamedTuple):
    """The judge's observation of a server after its latest step."""

    server: LabServer
    role: str
    term: int
    vote: int
    commit_index: int
    base_index: int
    entries: tuple[Entry, ...]
    # The hard state and the last entry on the server's disk.
    disk: tuple[HardState, Entry | None]

    def term_at(self, raft_index: int) -> int:
        """Return the term of an entry, or 0 if it is not in the log."""
        position = raft_index - self.base_index - 1
        return self.entries[position].term if 0 <= position < len(self.entries) else 0

    @property
    def last_index(self) -> int:
        return self.base_index + len(self.entries)


class Judge(Checks):
    """Checks all servers in a cluster, and raises Mistake if one violates a rule."""

    def __init__(self, *, checks_logs: bool = True, checks_disks: bool = True) -> None:
        """Create a judge. Elections are always checked; the flags add log and disk checks."""
        self._checks_logs = checks_logs
        self._checks_disks = checks_disks
        self._seen: dict[int, Seen] = {}
        self._leaders: dict[int, int] = {}
        self._voters: tuple[int, ...] = ()
        # The candidate that each server has voted for in each term.
        self._votes: dict[tuple[int, int], int] = {}
        # The (term, index) of each candidate's last entry, keyed by candidate and term.
        self._candidates: dict[tuple[int, int], tuple[int, int]] = {}
        # Every entry seen so far, with the term of its predecessor.
        self._entries: dict[EntryID, tuple[Entry, int]] = {}
        # Maps (server, term) to the index of the server's last entry that was both created and
        # received in that term. The entry may not be durable yet.
        self._received: dict[tuple[int, int], int] = {}
        # Like `_received`, but only for durable entries, and keyed by term and then by server.
        self._accepted: dict[int, dict[int, int]] = {}
        # For each committed index, the entry's term and the term in which it was committed. Index 0
        # is a placeholder.
        self._committed = [(0, 0)]

    # ---------------------------------------------------------------------------------- checks

    def changed(self, server: LabServer) -> None:
        core, log = server.core, server.core.log
        base = log.base
        entries = tuple(log.slice(log.first_index, 1 << 62))
        before = self._seen.get(server.id)
        disk = (server.disk.hard_state, server.disk.entries[-1] if server.disk.entries else None)
        term, vote = core.term, core.status().vote
        after = Seen(server, core.role, term, vote, log.commit_index, base.index, entries, disk)
        if before == after:
            return
        self._seen[server.id] = after
        if before is None or before.server is not server:
            self._voters = find_voters(server.disk.recovered())
            self._started(before, after)
        else:
            self._check_steps(before, after)
        if vote:
            # Check the vote against the voter's log now rather than when the vote is sent, because
            # with a slow disk the log may grow in between.
            self._vote(server.id, term, vote)
        self._check_role(server.id, after)
        if core.leader not in (0, self._leaders.get(term)):
            raise Mistake(
                f"server {server.id} believes that {core.leader} is the leader of term {term}",
                rule="A server's `leader` is the leader of its term, or 0 while that is unknown.",
            )
        if after.commit_index > after.last_index:
            raise Mistake(
                f"server {server.id} commits entry {after.commit_index}, but its log ends at "
                f"{after.last_index}",
                rule="A server commits only entries that it has.",
            )
        if not self._checks_logs:
            return
        self._check_log(server, base, entries)
        self._accept(server, after)
        if before is None:
            # A cluster's bootstrap entries are committed from the start.
            for entry in entries[len(self._committed) - 1 : after.commit_index]:
                self._committed.append((entry.term, entry.term))
        self._check_commit(server.id, after)

    def sent(self, server: LabServer, envelope: Envelope) -> None:
        sender, term, message = server.id, envelope.term, envelope.message
        hard_state = server.disk.hard_state
        match message:
            case Vote(last_index=last_index, last_term=last_term):
                self._candidates[sender, term] = (last_term, last_index)
                if self._checks_disks and hard_state[:2] < (term, sender):
                    raise Mistake.of_bug(
                        "forget_vote_at_restart",
                        f"server {sender} asks for votes in term {term}, and its own vote is not "
                        "on its disk. After a crash it could vote for another server",
                    )
            case VoteResponse(granted=True):
                self._vote(sender, term, envelope.recipient)
                # A later term on disk is also safe, because it rules out another vote in `term`.
                is_safe = hard_state.term > term or hard_state[:2] == (term, envelope.recipient)
                if self._checks_disks and not is_safe:
                    raise Mistake.of_bug(
                        "send_vote_before_write",
                        f"server {sender} sends its vote for {envelope.recipient} in term {term}, "
                        f"but its disk has term {hard_state.term} and vote {hard_state.vote}",
                    )
            case AppendResponse(match_index=match_index) if self._checks_logs and match_index > 0:
                self._check_acknowledgement(server, envelope, match_index)

    def applies(self, server: LabServer, entry: Entry) -> None:
        if not self._checks_logs:
            return
        last_index = max([server.core.applied_index, *(last.index for last in server.applied[-1:])])
        if entry.index != last_index + 1:
            raise Mistake(
                f"server {server.id} applies {describe_entries([entry])} after entry {last_index}",
                rule="A server applies each entry once, in the order of the log.",
            )
        if not self._is_committed(entry.index, entry.term):
            raise Mistake.of_bug(
                "apply_entries_before_commit",
                f"server {server.id} applies {describe_entries([entry])}, which is not committed",
            )

    # --------------------------------------------------------------------------------- helpers

    def _started(self, before: Seen | None, after: Seen) -> None:
        """Check that a restarted server has recovered what is on its disk."""
        if not self._checks_disks or before is None:
            return
        server = after.server
        found = server.disk.recovered()
        term, vote, _ = found.hard_state
        # Forget the votes that never reached the disk, since they cannot have been sent.
        last = term if vote else term - 1
        self._received = {
            server_term: end
            for server_term, end in self._received.items()
            if server_term[0] != server.id
        }
        self._votes = {
            voter_term: to
            for voter_term, to in self._votes.items()
            if voter_term[0] != server.id or voter_term[1] <= last
        }
        if (after.term, after.vote) != (term, vote):
            raise Mistake.of_bug(
                "forget_vote_at_restart",
                f"server {server.id} starts with term {after.term} and vote {after.vote}, "
                f"but its disk has term {term} and vote {vote}",
            )
        is_idle = not before.server.holds_writes and before.server.writing is None
        if is_idle and (before.term, before.vote) != (term, vote):
            raise Mistake.of_bug(
                "forget_vote_at_restart",
                f"server {server.id} had term {before.term} and vote {before.vote} before it "
                f"crashed, but its disk has term {term} and vote {vote}",
            )
        if list(after.entries) != found.entries:
            raise Mistake(
                f"server {server.id} starts with {describe_entries([*after.entries])}, but its "
                f"disk has {describe_entries(found.entries)}",
                rule="A server has all entries of its log after a restart.",
            )

    def _check_steps(self, before: Seen, after: Seen) -> None:
        """Check the state that must never regress while a server is running."""
        name = f"server {after.server.id}"
        if after.term < before.term:
            raise Mistake(
                f"{name} moves backwards from term {before.term} to {after.term}",
                rule="A server's term never decreases.",
            )
        if after.commit_index < before.commit_index:
            raise Mistake(
                f"{name} lowers its commit index from {before.commit_index} to "
                f"{after.commit_index}",
                rule="A server's commit index never decreases.",
            )
        if before.term != after.term or not self._checks_logs:
            return
        leader = self._seen.get(self._leaders.get(after.term, 0))
        for entry in before.entries:
            if entry.index <= after.base_index or after.term_at(entry.index) == entry.term:
                continue
            text = f"{name} has removed {describe_entries([entry])}"
            if before.role == after.role == "leader":
                raise Mistake(text, rule="A leader never removes entries of its own log.")
            if leader and leader.term == after.term and leader.term_at(entry.index) == entry.term:
                raise Mistake.of_bug(
                    "remove_entries_after_a_delayed_append",
                    f"{text}, but the leader {leader.server.id} has the same entry",
                )

    def _check_log(self, server: LabServer, base: EntryID, entries: tuple[Entry, ...]) -> None:
        """Check Log Matching: an entry has the same predecessor in every log."""
        index, prev_term = base
        for entry in entries:
            if entry.index != index + 1 or entry.term < prev_term:
                raise Mistake(
                    f"in the log of server {server.id}, {describe_entries([entry])} follows "
                    f"{index}@{prev_term}",
                    rule="The indexes in a log have no gaps, and its terms never decrease.",
                )
            seen = (entry, prev_term)
            other = self._entries.setdefault(EntryID(entry.index, entry.term), seen)
            if other != seen:
                raise Mistake.of_bug(
                    "append_after_a_different_entry",
                    f"server {server.id} has {describe_entries([entry])} after an entry of term "
                    f"{prev_term}, and another server has {describe_entries([other[0]])} after an "
                    f"entry of term {other[1]}",
                )
            index, prev_term = entry.index, entry.term

    def _check_role(self, server_id: int, after: Seen) -> None:
        term = after.term
        if after.role not in ("candidate", "leader"):
            return
        self._vote(server_id, term, server_id)
        if after.role != "leader" or self._leaders.get(term) == server_id:
            return
        votes = [voter for voter in self._voters if self._votes.get((voter, term)) == server_id]
        if 2 * len(votes) <= len(self._voters):
            raise Mistake.of_bug(
                "win_with_half_of_the_votes",
                f"server {server_id} leads term {term} with the votes of {_join(votes)}, "
                f"but {len(self._voters)} servers vote",
            )
        other = self._leaders.setdefault(term, server_id)
        if other != server_id:
            raise Mistake(
                f"servers {other} and {server_id} both lead term {term}",
                rule="A term has at most one leader.",
            )
        for raft_index in range(after.base_index + 1, len(self._committed)):
            committed, committed_in = self._committed[raft_index]
            if committed_in < term and after.term_at(raft_index) != committed:
                raise Mistake(
                    f"server {server_id} leads term {term} without the committed entry "
                    f"{raft_index}@{committed}",
                    rule="A new leader has all committed entries.",
                )

    def _vote(self, voter: int, term: int, candidate: int) -> None:
        is_known = (voter, term) in self._votes
        other = self._votes.setdefault((voter, term), candidate)
        if other != candidate:
            raise Mistake.of_bug(
                "vote_twice_in_a_term",
                f"server {voter} votes for {other} and for {candidate} in term {term}",
            )
        own, last = self._seen.get(voter), self._candidates.get((candidate, term))
        if is_known or voter == candidate or own is None or last is None:
            return
        own_last = own.server.core.log.last_id
        if last < (own_last.term, own_last.index):
            raise Mistake.of_bug(
                "compare_only_the_length_of_logs",
                f"server {voter}, whose log ends with {own_last}, votes for server {candidate}, "
                f"whose log ends with {last[1]}@{last[0]}",
            )

    def _accept(self, server: LabServer, after: Seen) -> None:
        """Record the entries that a server has accepted, and any that are committed as a result.

        A server accepts an entry by receiving it during the entry's own term and storing it on
        disk. An entry is committed once a majority has accepted it.
        """
        if after.entries and after.entries[-1].term == after.term:
            self._received[server.id, after.term] = after.entries[-1].index
        entries = server.disk.entries if self._checks_disks else after.entries
        last = {
            entry.term: entry.index
            for entry in entries
            if entry.index <= self._received.get((server.id, entry.term), 0)
        }
        for term, last_index in last.items():
            accepted = self._accepted.setdefault(term, {})
            if accepted.get(server.id, 0) >= last_index:
                continue
            accepted[server.id] = last_index
            matches = sorted(accepted.get(voter, 0) for voter in self._voters)
            for entry in entries:
                if len(self._committed) <= entry.index <= matches[(len(matches) - 1) // 2]:
                    self._committed.append((entry.term, term))

    def _is_committed(self, raft_index: int, term: int) -> bool:
        return raft_index < len(self._committed) and self._committed[raft_index][0] == term

    def _check_commit(self, server_id: int, after: Seen) -> None:
        """Check that a server's commit index covers only entries that really are committed."""
        raft_index = after.commit_index
        if raft_index <= after.base_index:
            return
        term = after.term_at(raft_index)
        if self._is_committed(raft_index, term):
            return
        text = f"server {server_id} commits {raft_index}@{term} in term {after.term}"
        if after.role != "leader":
            raise Mistake.of_bug(
                "commit_entries_that_may_differ", f"{text}, but the leader has not committed it"
            )
        holders = [
            voter
            for voter in self._voters
            if voter in self._seen and self._seen[voter].term_at(raft_index) == term
        ]
        if 2 * len(holders) <= len(self._voters):
            raise Mistake.of_bug(
                "commit_with_half_of_the_servers",
                f"{text}, but only {_join(holders)} of {len(self._voters)} servers have it",
            )
        if term < after.term:
            raise Mistake.of_bug(
                "commit_entries_of_earlier_terms",
                f"{text}. Servers {_join(holders)} have it, but no majority has an entry of term "
                f"{after.term} yet. A server with a later last term could still replace it",
            )
        raise Mistake.of_bug(
            "count_the_leader_before_write", f"{text}, but it is not on the disks of a majority"
        )

    def _check_acknowledgement(
        self, server: LabServer, envelope: Envelope, match_index: int
    ) -> None:
        own, leader = self._seen[server.id], self._seen.get(envelope.recipient)
        if own.term > envelope.term:
            return  # a later leader may have replaced the entry while the disk was slow
        name = f"server {server.id} acknowledges entry {match_index}"
        if match_index > own.last_index:
            raise Mistake(
                f"{name}, but its log ends at {own.last_index}",
                rule="A follower acknowledges only entries that it has.",
            )
        if match_index <= own.base_index:
            on_disk = server.disk.recovered()
            end = on_disk.entries[-1] if on_disk.entries else on_disk.snapshot
            if self._checks_disks and end is not None and end.index < match_index:
                raise Mistake.of_bug(
                    "acknowledge_entries_before_write",
                    f"{name}, but its snapshot is not on its disk yet",
                )
            return
        term = own.term_at(match_index)
        if leader and leader.role == "leader" and leader.term == envelope.term:
            if match_index > leader.base_index and leader.term_at(match_index) != term:
                other = leader.term_at(match_index)
                seen = f"has term {other} in the leader's" if other else "is not in the leader's"
                raise Mistake(
                    f"{name}, which has term {term} in its own log, and {seen}. A follower rejects "
                    "an Append if its own log does not contain the entry `prev`, and acknowledges "
                    "only the entries of the Append",
                    rule="A follower acknowledges only entries that the leader has, too.",
                )
        if self._checks_disks:
            durable = {(entry.index, entry.term) for entry in server.disk.entries}
            if (match_index, term) not in durable:
                raise Mistake.of_bug(
                    "acknowledge_entries_before_write", f"{name}, which is not on its disk yet"
                )


def _join(ids: list[int]) -> str:
    return ", ".join(map(str, ids)) or "no server"
