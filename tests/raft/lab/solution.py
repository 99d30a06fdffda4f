"""A complete solution of the exercise in raft/lab/learn-raft.md."""

from raft.interfaces import Ready, Write
from raft.lab.exercise import find_voters
from raft.messages import (
    Append,
    AppendReject,
    AppendResponse,
    Envelope,
    InstallSnapshot,
    Vote,
    VoteResponse,
)
from raft.types import NOOP, NORMAL, Entry, HardState


class Core:
    def __init__(self, config, recovered, random, _clock, _logger):
        self.id = config.server_id
        self.config = config
        self.random = random
        self.voters = find_voters(recovered)
        self.role, self.leader = "follower", 0
        self.term, self.vote, self.commit_index = recovered.hard_state
        self.snapshot = recovered.snapshot
        self.log = list(recovered.entries)
        self.applied_index = self.snapshot.index if self.snapshot else 0
        self.messages = []
        self.restart_timeout()
        # Step 3
        self.messages_after_write = []
        self.is_writing = False
        self.disk_state = recovered.hard_state
        self.disk_index = self.last_index()
        # Step 4
        self.new_snapshot = self.restore = None

    # ------------------------------------------------------------------------------ the log

    def last_index(self):
        return self.log[-1].index if self.log else self.base()[0]

    def base(self):
        return self.snapshot.id if self.snapshot else (0, 0)

    def term_at(self, index):
        """Return the term of an entry; None if it is not in the log."""
        base_index, base_term = self.base()
        if index == base_index:
            return base_term
        position = index - base_index - 1
        return self.log[position].term if 0 <= position < len(self.log) else None

    def entries_from(self, index):
        return [entry for entry in self.log if entry.index >= index]

    # ------------------------------------------------------------------------------- inputs

    def tick(self):
        self.ticks += 1
        if self.role == "leader":
            if self.ticks >= self.config.heartbeat_ticks:
                self.ticks = 0
                self.send_log_to_all()
        elif self.ticks >= self.timeout:
            self.start_election()

    def step(self, envelope):
        if envelope.term > self.term:
            self.enter_term(envelope.term)
        sender, message = envelope.sender, envelope.message
        is_current = envelope.term == self.term
        match message:
            case Vote():
                self.answer_vote(sender, message, is_current)
            case VoteResponse(granted=True) if is_current and self.role == "candidate":
                self.votes.add(sender)
                self.count_votes()
            case Append() | InstallSnapshot():
                if not is_current:
                    self.send(sender, AppendResponse(0))
                    return
                self.role, self.leader = "follower", sender
                self.restart_timeout()
                if isinstance(message, Append):
                    self.append(sender, message)
                else:
                    self.install_snapshot(sender, message.meta)
            case AppendResponse(match_index=match_index) if is_current and self.role == "leader":
                self.match_index[sender] = max(self.match_index[sender], match_index)
                self.next_index[sender] = max(self.next_index[sender], match_index + 1)
                self.commit()
            case AppendReject(rejected_index=index) if is_current and self.role == "leader":
                if self.match_index[sender] < index < self.next_index[sender]:
                    self.next_index[sender] = index
                    self.send_log(sender)

    def propose(self, data):
        if self.role == "leader":
            self.append_own(NORMAL, data)
            self.send_log_to_all()

    # ---------------------------------------------------------------------------- elections

    def start_election(self):
        self.enter_term(self.term + 1)
        self.role, self.vote, self.votes = "candidate", self.id, {self.id}
        last = self.last_index()
        for voter in self.others():
            self.send_after_write(voter, Vote(last, self.term_at(last), transfer=False))
        self.count_votes()

    def answer_vote(self, candidate, message, is_current):
        last = self.last_index()
        is_up_to_date = (message.last_term, message.last_index) >= (self.term_at(last), last)
        if is_current and is_up_to_date and self.vote in (0, candidate):
            self.vote = candidate
            self.restart_timeout()
            self.send_after_write(candidate, VoteResponse(granted=True))
        else:
            self.send(candidate, VoteResponse(granted=False))

    def count_votes(self):
        if 2 * len(self.votes) <= len(self.voters):
            return
        self.role, self.leader = "leader", self.id
        self.match_index = dict.fromkeys(self.voters, 0)
        self.next_index = dict.fromkeys(self.voters, self.last_index() + 1)
        self.append_own(NOOP, b"")
        self.send_log_to_all()

    def enter_term(self, term):
        self.term, self.vote, self.leader = term, 0, 0
        self.role = "follower"
        self.messages_after_write = []
        self.restart_timeout()

    def restart_timeout(self):
        self.ticks = 0
        ticks = self.config.election_ticks
        self.timeout = ticks + self.random.randrange(ticks)

    # -------------------------------------------------------------------------- replication

    def append_own(self, kind, data):
        self.log.append(Entry(self.last_index() + 1, self.term, kind, data))

    def send_log_to_all(self):
        for voter in self.others():
            self.send_log(voter)

    def send_log(self, follower):
        prev_index = self.next_index[follower] - 1
        prev_term = self.term_at(prev_index)
        if prev_term is None:
            self.send(follower, InstallSnapshot(self.snapshot))
        else:
            entries = self.entries_from(prev_index + 1)
            self.send(follower, Append(prev_index, prev_term, self.commit_index, entries))

    def append(self, leader, message):
        # Committed entries are the same in both logs, and a snapshot may have replaced them here.
        if message.prev_index >= self.commit_index:
            if self.term_at(message.prev_index) != message.prev_term:
                self.send(leader, AppendReject(message.prev_index, 0, 0))
                return
        for entry in message.entries:
            if entry.index > self.commit_index and self.term_at(entry.index) != entry.term:
                self.log = [kept for kept in self.log if kept.index < entry.index] + [entry]
                self.disk_index = min(self.disk_index, entry.index - 1)
        last_new = message.prev_index + len(message.entries)
        self.commit_index = max(self.commit_index, min(message.commit, last_new))
        self.send_after_write(leader, AppendResponse(last_new))

    def commit(self):
        matches = sorted(
            self.disk_index if voter == self.id else self.match_index[voter]
            for voter in self.voters
        )
        index = matches[(len(matches) - 1) // 2]
        if index > self.commit_index and self.term_at(index) == self.term:
            self.commit_index = index

    # ---------------------------------------------------------------------------- snapshots

    def snapshot_saved(self, meta):
        self.log = self.entries_from(meta.index + 1)
        self.snapshot = meta

    def install_snapshot(self, leader, meta):
        if self.term_at(meta.index) == meta.term:
            # The log has all entries of the snapshot, and later ones that must stay.
            self.commit_index = max(self.commit_index, meta.index)
        elif meta.index > self.commit_index:
            self.log = []
            self.snapshot = self.new_snapshot = meta
            self.commit_index = self.disk_index = meta.index
        self.send_after_write(leader, AppendResponse(meta.index))

    # ------------------------------------------------------------------------------- output

    def others(self):
        return [voter for voter in self.voters if voter != self.id]

    def send(self, recipient, message):
        self.messages.append(Envelope(self.id, recipient, self.term, message))

    def send_after_write(self, recipient, message):
        self.messages_after_write.append(Envelope(self.id, recipient, self.term, message))

    def has_ready(self):
        return bool(self.messages or self.restore or self.must_write() or self.can_apply())

    def must_write(self):
        return not self.is_writing and bool(
            self.messages_after_write
            or self.disk_index < self.last_index()
            or self.disk_state[:2] != (self.term, self.vote)
        )

    def can_apply(self):
        # A new snapshot must be restored first.
        return self.base()[0] <= self.applied_index < self.commit_index

    def ready(self):
        ready = Ready(self.messages, [], [])
        self.messages = []
        if self.must_write():
            hard_state = HardState(self.term, self.vote, self.commit_index)
            entries = self.entries_from(self.disk_index + 1)
            ready.write = Write(hard_state, entries, self.new_snapshot, self.messages_after_write)
            self.messages_after_write, self.new_snapshot = [], None
            self.is_writing = True
        ready.restore, self.restore = self.restore, None
        if self.can_apply():
            ready.committed = [
                entry for entry in self.log if self.applied_index < entry.index <= self.commit_index
            ]
        return ready

    def written(self, write):
        self.is_writing = False
        self.disk_state = write.hard_state
        self.restore = write.snapshot
        for entry in write.entries:
            # Another leader may have replaced the entry meanwhile.
            if self.term_at(entry.index) == entry.term:
                self.disk_index = max(self.disk_index, entry.index)
        if self.role == "leader":
            self.commit()

    def applied(self, index):
        self.applied_index = index
