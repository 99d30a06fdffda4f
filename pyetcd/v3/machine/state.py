"""The replicated state of the v3 API (keys, users and alarms), and the commands that change it."""

import logging
import sys
from collections.abc import Callable, Iterator
from itertools import chain
from typing import Any, Final

import msgpack

from pyetcd.base.scheduler import Steps
from pyetcd.base.step_size import StepSize
from pyetcd.protocol.messages.lease import LeaseRevokeRequest
from pyetcd.protocol.messages.maintenance import AlarmType
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest, TxnRequest
from pyetcd.protocol.v3_errors import INVALID_ARGUMENT, V3Error
from pyetcd.server.commands import declare
from pyetcd.server.declarations import ANY_ALARM, CORRUPT, NO_ALARM, CommandRow
from pyetcd.server.memory.readers import Pin
from pyetcd.v3.machine import commands
from pyetcd.v3.machine.alarms import Alarm, check_alarms, decode_alarms, encode_alarms
from pyetcd.v3.machine.compaction_times import CompactionTimes
from pyetcd.v3.machine.deletion_records import DeletionsDecoder, encode_deletions
from pyetcd.v3.machine.loading import Trimmer
from pyetcd.v3.machine.past import Reversion
from pyetcd.v3.machine.permissions import may_change_lease
from pyetcd.v3.machine.requests import (
    check_delete_range,
    check_put,
    check_txn,
    put_bytes,
    txn_bytes,
)
from pyetcd.v3.machine.revision_times import RevisionTimes
from pyetcd.v3.machine.users import BadAuth, V3Auth, name_size, permission_size
from pyetcd.v3.store import Store
from pyetcd.v3.store.leases import LEASE_BYTES, MAX_TTL
from pyetcd.v3.store.version import OVERHEAD_BYTES
from raft.storage.checksum import crc32

log = logging.getLogger(__name__)

# How many compacted versions are freed per step. After a command, the step also frees one for each
# version that the command added, so that freeing outpaces writes.
_DISCARDED_VERSIONS: Final[StepSize] = 200
# How many bytes of a replaced value the consistency check covers
_COMPARED_BYTES: Final = 1000


class V3State:
    """The v3 implementation of `pyetcd.server.apply.ApiState`."""

    def __init__(
        self,
        on_members: Callable[[], object] = object,
        store: Store | None = None,
        compaction_times: CompactionTimes | None = None,
    ) -> None:
        """`on_members` is called when the membership or the supported command version changes."""
        self.store = Store() if store is None else store
        self.auth = V3Auth()
        self.alarms: set[Alarm] = set()
        # How many times an alarm was activated since startup, even if it was already active
        self.alarm_activations = 0
        self.compaction_times = compaction_times or CompactionTimes()
        self.revision_times = RevisionTimes()
        self.on_members = on_members
        self.commands = _COMMANDS
        # Limits the history of the next snapshot that is restored
        self.trimmer: Trimmer | None = None
        # Set during a replay, where no client waits, and nothing else frees compacted versions
        self.discards_at_once = False

    @property
    def revision(self) -> int:
        return self.store.revision

    @property
    def auth_revision(self) -> int:
        return self.auth.revision_in_force

    @property
    def command_version(self) -> int:
        return 1 if self.revision_times.offset is None else _COMMANDS[commands.SetClock].version

    @property
    def size(self) -> int:
        return self.store.size + LEASE_BYTES * len(self.store.leases) + self.auth.size

    @property
    def copied_size(self) -> int:
        return self.auth.size

    @property
    def overcounted_size(self) -> int:
        return 0

    @property
    def history_size(self) -> int:
        """The bytes that count towards the history budget.

        A fully compacted history counts as empty. Otherwise, its remaining versions could block the
        next write, and they cannot be freed until that write happens.
        """
        store = self.store
        can_shrink = store.compact_revision < store.revision or store.is_discarding
        return store.pinned_size + (store.history_size if can_shrink else 0)

    @property
    def pinned_size(self) -> int:
        return self.store.pinned_size

    def execute(self, command: Any, now: int, user: str = "") -> Any:
        row = _COMMANDS[type(command)]
        store = self.store
        before, changes = store.revision, store.change_count
        try:
            if self.alarms:
                check_alarms(self.alarms, row, command)
            return row.apply(self, command, now, user)
        except V3Error as error:
            # Drop the traceback, which would form a reference cycle through the callers' frames.
            return error.with_traceback(None)
        finally:
            if store.revision != before:
                self.revision_times.note_change(now, before, user)
            if store.is_discarding:
                self.discard(store.change_count - changes)
                while self.discards_at_once and store.can_discard:
                    self.discard()

    def discard(self, added: int = 0) -> None:
        """Free one batch of compacted versions, plus `added` more to keep up with new writes.

        Members may do this at different times, because no result depends on it.
        """
        if self.store.is_discarding and not self.store.can_discard:
            return  # Snapshots or large reads still need the compacted versions.
        began_at, is_compaction = self.compaction_times.clock(), self.store.is_discarding
        self.store.discard(_DISCARDED_VERSIONS + added)
        if is_compaction:
            self.compaction_times.add_step(began_at, is_last=not self.store.is_discarding)

    def alarm_names(self) -> list[str]:
        return sorted({alarm.kind.name for alarm in self.alarms})

    def owned_alarms(self) -> list[tuple[str, int]]:
        """Return the name of each active alarm, with the member that it was raised for."""
        return [(alarm.kind.name, alarm.member_id) for alarm in self.alarms]

    def outcome(self, result: object) -> tuple[int, str]:
        """Return the values that the consistency check adds to its digest for a command's result.

        They cover the revisions, the value that the last change replaced, and the error. Members
        with equal state agree on them. Increment DIGEST_VERSION if you change the computation.
        """
        revisions = self.store.revision + self.auth.revision
        if isinstance(result, V3Error):
            return revisions, result.message
        replaced = self.store.last_replaced_value()[:_COMPARED_BYTES]
        return revisions + (crc32(replaced) << 32), ""

    def start_branch(self, revision: int, now: int, clock: int) -> None:
        store = self.store
        if store.revision > store.compact_revision:
            # In old logs, leases may have expired since the restore.
            revision = max(revision, store.revision + 1)
        store.skip_to(revision)
        self.revision_times.start_branch(now, clock, revision)

    def on_membership_changed(self, hidden_keys: int) -> None:
        self.on_members()

    def next_expiration(self) -> int | None:
        times = (self.store.next_expiration(), self.auth.next_expiration())
        return min((time for time in times if time is not None), default=None)

    def expire(self, now: int, limit: int) -> None:
        """Remove expired tokens, and revoke expired leases until about `limit` keys are deleted."""
        before = self.store.revision
        self.store.expire(now, limit)
        if self.store.revision != before:
            self.revision_times.note_change(now, before, None)
        self.auth.expire(now)

    def pin(self) -> Pin:
        return self.store.pin_history()

    def capture(self) -> Iterator[bytes]:
        times, alarms = self.revision_times.capture(), [encode_alarms(self.alarms)]
        store = self.store
        deletions = encode_deletions(store.deletions, store.history, store.compact_revision)
        return chain(deletions, times, self.auth.capture(), alarms, store.capture())

    def restore_in_steps(self, chunks: Iterator[bytes]) -> Steps[Callable[[], None]]:
        summary, times = DeletionsDecoder(), RevisionTimes()
        try:
            value = _unpack_next(chunks)
            while summary.take(value) or times.take(value):
                yield
                value = _unpack_next(chunks)
        except (ValueError, TypeError, msgpack.UnpackException) as error:
            raise BadAuth(f"invalid auth state or revision times: {error}") from error
        auth = V3Auth.decode(value)
        alarms = decode_alarms(next(chunks, b""))
        trimmer, self.trimmer = self.trimmer, None
        trim = trimmer.trim if trimmer else None
        store = yield from Store.restore_in_steps(chunks, trim, summary.deletions)
        if trimmer is not None and trimmer.revision:
            times.compact(trimmer.revision)
        times.drop_sampled_times(store.compact_revision)

        def install() -> None:
            self.auth.install(auth)
            self.alarms.clear()
            self.alarms.update(alarms)
            self.revision_times.install(times)
            # Install the store last, because doing so tells the watchers to catch up.
            self.store.install(store)

        return install


def _unpack_next(chunks: Iterator[bytes]) -> object:
    return msgpack.unpackb(next(filter(None, chunks), b""), unicode_errors="surrogateescape")


# ----------------------------------------------------------------------------------------- commands


def _put(state: V3State, command: PutRequest, now: int, user: str) -> object:
    return state.store.put(command)


def _delete(state: V3State, command: DeleteRangeRequest, now: int, user: str) -> object:
    return state.store.delete_range(command)


def _txn(state: V3State, command: TxnRequest, now: int, user: str) -> object:
    return state.store.txn(command)


def _compact(state: V3State, command: commands.Compact, now: int, user: str) -> None:
    state.store.compact(command.revision, is_automatic=user == commands.AUTOMATIC)
    state.revision_times.compact(command.revision)
    state.discard()


def _grant_lease(state: V3State, command: commands.GrantLease, now: int, user: str) -> None:
    state.store.grant_lease(command.lease_id, command.ttl, now)


def _revoke_lease(state: V3State, command: commands.RevokeLease, now: int, user: str) -> None:
    if command.user:
        # Check again, because keys may have been attached since the proposer checked permissions.
        access = state.auth.access_of(command.user)
        access.check(may_change_lease, LeaseRevokeRequest(command.lease_id), state.store.leases)
    state.store.revoke_lease(command.lease_id)


def _renew_leases(state: V3State, command: commands.RenewLeases, now: int, user: str) -> list[int]:
    return state.store.renew_leases(command.lease_ids, now)


def _set_alarm(state: V3State, command: commands.SetAlarm, now: int, user: str) -> bool:
    """Set or clear an alarm, and return whether it was active before or is active now."""
    alarm = Alarm(command.member_id, AlarmType(command.kind))
    was_active = alarm in state.alarms
    if command.is_active:
        state.alarms.add(alarm)
        state.alarm_activations += 1
    else:
        state.alarms.discard(alarm)
    if command.is_active != was_active:
        change = "activated" if command.is_active else "deactivated"
        log.warning("alarm %s of member %x is %s", alarm.kind.name, alarm.member_id, change)
    return command.is_active or was_active


def _set_clock(state: V3State, command: commands.SetClock, now: int, user: str) -> None:
    state.revision_times.set_clock(now, command.clock, command.since, state.store.revision)


def _revert(state: V3State, command: Any, now: int, user: str) -> object:
    reversion = Reversion(state.store, command, state.auth.writable(user))
    for _ in reversion.steps():
        pass
    reversion.apply()
    return reversion.response()


def _auth(method: Callable[..., None]) -> Callable[[V3State, Any, int, str], None]:
    """Return a handler that passes the fields of a command to a method of `V3Auth`."""
    return lambda state, command, now, user: method(state.auth, *command)


def _add_token(state: V3State, command: commands.AddToken, now: int, user: str) -> None:
    state.auth.add_token(command.digest, command.user, command.ttl, now)


def _renew_token(state: V3State, command: commands.RenewToken, now: int, user: str) -> None:
    state.auth.renew_token(command.digest, now)


def _valid(condition: Callable[[Any], bool]) -> Callable[[Any], None]:

    def check(command: Any) -> None:
        if not condition(command):
            raise V3Error(INVALID_ARGUMENT, f"etcdserver: invalid {type(command).__name__} request")

    return check


# fmt: off
_COMMANDS: Final = declare(
    # Number, class, command version, handler, check, space, blocking alarms
    CommandRow(40, PutRequest, 1, _put, check_put, put_bytes, ANY_ALARM),
    CommandRow(41, DeleteRangeRequest, 1, _delete, check_delete_range, None, CORRUPT),
    # Skip the limit on operations, because the proposing member has already enforced its own limit.
    CommandRow(42, TxnRequest, 1, _txn,
        lambda txn: check_txn(txn, sys.maxsize), lambda txn: txn_bytes(txn, OVERHEAD_BYTES),
        ANY_ALARM),
    CommandRow(43, commands.Compact, 1, _compact, None, None, CORRUPT),
    CommandRow(44, commands.GrantLease, 1, _grant_lease,
        _valid(lambda grant: grant.lease_id != 0 and 1 <= grant.ttl <= MAX_TTL),
        lambda _: LEASE_BYTES, ANY_ALARM),
    CommandRow(45, commands.RevokeLease, 1, _revoke_lease, None, None, CORRUPT),
    CommandRow(46, commands.RenewLeases, 1, _renew_leases, None, None, NO_ALARM),
    CommandRow(47, commands.SetAlarm, 1, _set_alarm,
        _valid(lambda command: command.kind in (AlarmType.NOSPACE, AlarmType.CORRUPT)),
        None, NO_ALARM),
    CommandRow(48, commands.SetClock, 2, _set_clock, None, None, NO_ALARM),
    # Revert and Undo declare a nominal size. The space that they need depends on the history, so
    # `HistoryService.revert` measures it and proposes them with that growth.
    CommandRow(49, commands.Revert, 2, _revert, None, lambda _: 1, ANY_ALARM),
    CommandRow(63, commands.Undo, 3, _revert,
        _valid(lambda undo: min(undo.revisions, default=0) >= 2), lambda _: 1, ANY_ALARM),

    CommandRow(50, commands.AddUser, 1, _auth(V3Auth.add_user),
        None, lambda command: name_size(command.name), NO_ALARM),
    CommandRow(51, commands.DeleteUser, 1, _auth(V3Auth.delete_user), None, None, NO_ALARM),
    CommandRow(52, commands.ChangePassword, 1, _auth(V3Auth.set_password), None, None, NO_ALARM),
    CommandRow(53, commands.GrantRole, 1, _auth(V3Auth.grant_role),
        None, lambda command: name_size(command.role), NO_ALARM),
    CommandRow(54, commands.RevokeRole, 1, _auth(V3Auth.revoke_role), None, None, NO_ALARM),
    CommandRow(55, commands.AddRole, 1, _auth(V3Auth.add_role),
        None, lambda command: name_size(command.name), NO_ALARM),
    CommandRow(56, commands.DeleteRole, 1, _auth(V3Auth.delete_role), None, None, NO_ALARM),
    CommandRow(57, commands.GrantPermission, 1, _auth(V3Auth.grant),
        None, lambda command: permission_size(command.key, command.range_end), NO_ALARM),
    CommandRow(58, commands.RevokePermission, 1, _auth(V3Auth.revoke), None, None, NO_ALARM),
    CommandRow(59, commands.EnableAuth, 1, _auth(V3Auth.enable), None, None, NO_ALARM),
    CommandRow(60, commands.DisableAuth, 1, _auth(V3Auth.disable), None, None, NO_ALARM),
    # Tokens have their own limit and do not count towards the quota.
    CommandRow(61, commands.AddToken, 1, _add_token,
        _valid(lambda command: 1 <= command.ttl <= MAX_TTL), None, NO_ALARM),
    CommandRow(62, commands.RenewToken, 1, _renew_token, None, None, NO_ALARM),
)
# fmt: on
