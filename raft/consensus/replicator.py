"""Sends a leader's entries, commit index, snapshots and heartbeats to its followers.

`raft.consensus.progress` decides how much may be in flight, and the leader decides when to send.
"""

from raft.consensus.progress import Progress, ProgressState
from raft.consensus.state import State
from raft.messages import Append, CommitTo, Heartbeat, InstallSnapshot


class Replicator:
    __slots__ = ("_state",)

    def __init__(self, state: State) -> None:
        self._state = state

    def send_log(
        self, server_id: int, progress: Progress, shared: dict[int, Append], *, is_due: bool
    ) -> None:
        """Send Appends until the follower is up to date or flow control pauses it.

        `shared` caches the Append for each next_index. If `is_due` is set, at least one Append is
        sent even if there are no new entries.
        """
        log = self._state.log
        while not progress.paused:
            next_index = progress.next_index
            if next_index > log.last_index:
                if not is_due:
                    self._send_commit(server_id, progress)
                    return
            elif next_index <= log.base.index:
                self._send_snapshot(server_id, progress)
                return
            is_due = False
            if progress.inflight_full:
                # The window is full, so send an empty Append to detect lost messages.
                append = self._make_append(next_index, with_entries=False)
            else:
                found = shared.get(next_index)
                append = found or self._make_append(next_index, with_entries=True)
                shared[next_index] = append
            self._state.send(server_id, append)
            last_index = append.prev_index + len(append.entries)
            size_bytes = log.size_since(append.prev_index) - log.size_since(last_index)
            progress.sent_entries(last_index, size_bytes)
            progress.sent_commit = append.commit

    def send_heartbeat(self, server_id: int, progress: Progress, read_round: int) -> None:
        state = self._state
        # Cap the commit index: entries after `match_index` may differ from the leader's.
        commit = min(state.log.commit_index, progress.match_index)
        state.send(server_id, Heartbeat(commit, read_round, state.can_commit))

    def notify_removed(self, server_id: int, progress: Progress) -> None:
        """Send the commit index to a removed server, so that it learns of its removal.

        The leader sends nothing more to that server.
        """
        is_compacted = progress.next_index <= self._state.log.base.index
        if progress.state is ProgressState.REPLICATE and not is_compacted:
            self._state.send(server_id, self._make_append(progress.next_index, with_entries=False))

    def _send_commit(self, server_id: int, progress: Progress) -> None:
        """Send the commit index to a follower that needs no entries.

        Nothing is sent until the follower has acknowledged all the committed entries, unless its
        disk is full or slow.
        """
        commit_index = self._state.log.commit_index
        if progress.sent_commit >= commit_index:
            return
        if commit_index <= progress.match_index:
            self._state.send(server_id, CommitTo(commit_index))
        elif progress.lacks_room or progress.received_index > progress.match_index:
            # Unlike CommitTo, an Append makes the follower check that it still has the entries it
            # was holding in memory, which a restart would have lost.
            self._state.send(server_id, self._make_append(progress.next_index, with_entries=False))
        else:
            return
        progress.sent_commit = commit_index

    def _make_append(self, next_index: int, *, with_entries: bool) -> Append:
        log = self._state.log
        max_bytes = self._state.config.max_append_bytes
        entries = log.slice(next_index, max_bytes) if with_entries else []
        return Append(next_index - 1, log.term(next_index - 1), log.commit_index, entries)

    def _send_snapshot(self, server_id: int, progress: Progress) -> None:
        state = self._state
        if not progress.recent_active:
            return  # do not start a long transfer to a server that may be down
        meta = state.snapshot
        if meta is None or meta.index < state.log.base.index:
            return  # no snapshot reaches the start of the log; see `Core.needs_snapshot`
        state.logger.info(
            "%x sends snapshot %s to %x, which needs entry %d; the log begins at %d",
            state.config.server_id,
            meta.id,
            server_id,
            progress.next_index,
            state.log.first_index,
        )
        progress.become_snapshot(meta.index)
        state.send(server_id, InstallSnapshot(meta))
