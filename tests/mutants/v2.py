"""Bugs in the v2 API: keys, expiry, watches, permissions, and proposals that are retried."""

from typing import Any

import pytest

from pyetcd.server.apply import Applier
from pyetcd.server.commands import Command, Sync
from pyetcd.server.expiration_queue import ExpirationQueue
from pyetcd.server.requests.proposals import Pending, ReadDone
from pyetcd.server.server import MemberServer
from pyetcd.v2.api import sessions
from pyetcd.v2.api.keys import Keys
from pyetcd.v2.state import V2State
from pyetcd.v2.store import Event, Store
from pyetcd.v2.store.history import EventHistory
from pyetcd.v2.store.watch import WatcherHub
from pyetcd.v2.users import Access, V2Auth
from raft.lab.mutants.mutant import mutant
from tests.mutants.simulations import PYETCD

# ------------------------------------------------------------------------------------ the cluster


@mutant(PYETCD)
def retry_proposals_in_their_own_term(patch: pytest.MonkeyPatch) -> None:
    """A proposal is retried only when the first one can never be applied."""
    on_term_began = Pending.on_term_began

    def broken(pending: Pending, term: int) -> None:
        on_term_began(pending, term + 1)

    patch.setattr(Pending, "on_term_began", broken)


@mutant(PYETCD)
def read_without_asking_the_leader(patch: pytest.MonkeyPatch) -> None:
    """A read with quorum=true sees every write that was acknowledged before it."""

    def broken(server: MemberServer, done: ReadDone, *_: object) -> None:
        server.call_later(0, lambda: done(None))

    patch.setattr(MemberServer, "read_index", broken)


@mutant(PYETCD)
def restore_a_snapshot_without_its_users(patch: pytest.MonkeyPatch) -> None:
    """A snapshot replaces users and roles, too."""
    patch.setattr(V2Auth, "install", lambda *_: None)


# ------------------------------------------------------------------------------------ keys, expiry


@mutant(PYETCD)
def create_existing_keys(patch: pytest.MonkeyPatch) -> None:
    """A request with prevExist=false does not replace a key."""
    create = Store.create

    def broken(store: Store, path: str, value: str, now: int, **options: Any) -> Event:
        if path != "/" and store._tree.find(path) is not None:
            store._tree.remove(path)
        return create(store, path, value, now, **options)

    patch.setattr(Store, "create", broken)


@mutant(PYETCD)
def swap_without_comparing_the_index(patch: pytest.MonkeyPatch) -> None:
    """A compare-and-swap changes a key only if its value and its index match."""
    compare_and_swap = Store.compare_and_swap

    def broken(store: Store, path: str, value: str, now: int, **options: Any) -> Event:
        return compare_and_swap(store, path, value, now, **{**options, "prev_index": 0})

    patch.setattr(Store, "compare_and_swap", broken)


@mutant(PYETCD)
def expire_keys_by_wall_clock(patch: pytest.MonkeyPatch) -> None:
    """All members remove an expired key at the same cluster time."""
    execute = Applier._execute

    def broken(applier: Applier, command: Command) -> Any:
        observer: Any = applier._observer
        time = applier.time
        if isinstance(command, Sync):
            applier.time = observer.wall_clock()
        result = execute(applier, command)
        applier.time = time
        return result

    patch.setattr(Applier, "_execute", broken)


@mutant(PYETCD)
def expire_keys_too_early(patch: pytest.MonkeyPatch) -> None:
    """A key exists until its TTL has passed."""
    expire = Store.expire

    def broken(store: Store, now: int, limit: int) -> list[Event]:
        return expire(store, now + 10**12, limit)

    patch.setattr(Store, "expire", broken)


@mutant(PYETCD)
def restore_a_snapshot_without_expirations(patch: pytest.MonkeyPatch) -> None:
    """Keys from a snapshot expire, too."""
    install = Store.install

    def broken(store: Store, newer: Store) -> None:
        newer._tree.expirations = ExpirationQueue()
        install(store, newer)

    patch.setattr(Store, "install", broken)


# -------------------------------------------------------------------------------------- watches


@mutant(PYETCD)
def skip_the_event_at_wait_index(patch: pytest.MonkeyPatch) -> None:
    """A watch receives the first event from waitIndex on, also if it has already happened."""
    scan = EventHistory.scan

    def broken(history: EventHistory, path: str, since: int, *, recursive: bool) -> Event | None:
        return scan(history, path, since + 1, recursive=recursive)

    patch.setattr(EventHistory, "scan", broken)


@mutant(PYETCD)
def notify_watchers_of_refreshes(patch: pytest.MonkeyPatch) -> None:
    """No watcher receives a refresh."""
    commit = Store._commit

    def broken(store: Store, event: Event) -> Event:
        event.refresh = False
        return commit(store, event)

    patch.setattr(Store, "_commit", broken)


@mutant(PYETCD)
def lose_events_in_a_snapshot(patch: pytest.MonkeyPatch) -> None:
    """Watchers receive the events that a snapshot from the leader brings."""

    def install(self: WatcherHub, history: EventHistory) -> None:
        self.history = history

    patch.setattr(WatcherHub, "install", install)


@mutant(PYETCD)
def notify_only_watchers_of_the_directory(patch: pytest.MonkeyPatch) -> None:
    """When a directory is removed, the watchers of all keys in it are notified."""
    patch.setattr(WatcherHub, "notify_removed", lambda *_: None)


# --------------------------------------------------------------------------------- permissions


@mutant(PYETCD)
def apply_writes_after_a_revocation(patch: pytest.MonkeyPatch) -> None:
    """A write is refused if its permission was revoked before it is applied."""
    patch.setattr(V2State, "auth_revision", 0)


@mutant(PYETCD)
def read_after_a_revocation(patch: pytest.MonkeyPatch) -> None:
    """A quorum read is refused if its permission was revoked before it is answered."""
    read_confirmed = Keys._read_confirmed

    # Callers also pass these by name.
    def broken(
        keys: Keys, request: Any, path: str, wanted: Any, auth_revision: int, error: Any
    ) -> None:
        read_confirmed(keys, request, path, wanted, keys._auth.revision_in_force, error)

    patch.setattr(Keys, "_read_confirmed", broken)


@mutant(PYETCD)
def keep_the_permissions_of_a_session(patch: pytest.MonkeyPatch) -> None:
    """Changed permissions take effect at the next request of a user."""
    renew = sessions._Session.renew

    def broken(session: Any, users: Any) -> None:
        if session.revision == 0:
            renew(session, users)

    patch.setattr(sessions._Session, "renew", broken)


@mutant(PYETCD)
def write_with_permission_to_read(patch: pytest.MonkeyPatch) -> None:
    """The permission to read a key does not permit writing it."""
    allows = Access.allows

    def broken(access: Access, key: bytes, *, write: bool, recursive: bool) -> bool:
        del write
        return allows(access, key, write=False, recursive=recursive)

    patch.setattr(Access, "allows", broken)
