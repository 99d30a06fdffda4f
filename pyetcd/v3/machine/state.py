"""The replicated state of the v3 API: keys, users and alarms, changed by commands of the log."""

import logging
import sys
from collections.abc import Callable, Iterator
from itertools import chain
from typing import Any, Final, TypeAlias, get_args
from zlib import crc32

import msgpack

from pyetcd.scheduler import Steps
from pyetcd.server.commands import BadCommand, Command
from pyetcd.server.readers import Interrupt, PastReader
from pyetcd.step_size import StepSize
from pyetcd.v3.errors import V3Error
from pyetcd.v3.machine.alarms import (
    Alarm,
    check_alarms,
    decode_alarms,
    encode_alarms,
    writes_keys_or_leases,
)
from pyetcd.v3.machine.commands import (
    AddToken,
    AuthCommand,
    Compact,
    GrantLease,
    RenewLeases,
    Revert,
    RevokeLease,
    SetAlarm,
    SetClock,
    Undo,
)
from pyetcd.v3.machine.compaction_times import CompactionTimes
from pyetcd.v3.machine.past import Reversion
from pyetcd.v3.machine.permissions import may_change_lease
from pyetcd.v3.machine.requests import check_delete_range, check_put, check_txn
from pyetcd.v3.machine.revision_times import RevisionTimes
from pyetcd.v3.machine.users import BadAuth, V3Auth, growth
from pyetcd.v3.messages.history import RevertResponse
from pyetcd.v3.messages.lease import LeaseRevokeRequest
from pyetcd.v3.messages.maintenance import AlarmType
from pyetcd.v3.messages.rpc import (
    DeleteRangeRequest,
    DeleteRangeResponse,
    PutRequest,
    PutResponse,
    TxnRequest,
    TxnResponse,
)
from pyetcd.v3.store import Store
from pyetcd.v3.store.leases import LEASE_BYTES, MAX_TTL

log = logging.getLogger(__name__)

# The response of etcd to the request; the TTLs of renewed leases; whether an alarm is or was
# active; or the refusal. Compactions and other changes have no result.
Result: TypeAlias = (
    PutResponse
    | DeleteRangeResponse
    | TxnResponse
    | RevertResponse
    | list[int]
    | bool
    | V3Error
    | None
)

# The compacted versions that one step frees. A command frees this many more than it adds.
_DISCARDED_VERSIONS: Final[StepSize] = 200
# Of a value that was replaced, for the consistency check
_COMPARED_BYTES: Final = 1000


class V3State:
    """`pyetcd.server.apply.ApiState` of the v3 API."""

    def __init__(self) -> None:
        self.store = Store()
        self.auth = V3Auth()
        self.alarms: set[Alarm] = set()
        # How often an alarm was activated since the start of this member, even if it was active
        self.alarm_activations = 0
        self.compaction_times = CompactionTimes()
        self.revision_times = RevisionTimes()
        # Called after a change of the members, or of what they understand
        self.on_members: Callable[[], object] = _do_nothing
        self.commands = frozenset(
            (
                PutRequest,
                DeleteRangeRequest,
                TxnRequest,
                Compact,
                GrantLease,
                RevokeLease,
                RenewLeases,
                SetAlarm,
                SetClock,
                Revert,
                Undo,
                *get_args(AuthCommand),
            )
        )

    @property
    def auth_revision(self) -> int:
        """The revision of users and roles; 0 while auth is disabled."""
        return self.auth.revision_in_force

    @property
    def size(self) -> int:
        """The bytes that count towards the quota."""
        return self.store.size + LEASE_BYTES * len(self.store.leases) + self.auth.size

    @property
    def copied_size(self) -> int:
        """The bytes that a snapshot copies in one piece: those of users and roles."""
        return self.auth.size

    @property
    def history_size(self) -> int:
        """The bytes of history that count towards its budget.

        What the last revision replaced cannot be freed before the next write, so it must not
        prevent that write.
        """
        store = self.store
        can_shrink = store.compact_revision < store.revision or store.is_discarding
        return store.pinned_size + (store.history_size if can_shrink else 0)

    def needs_space(self, command: Any) -> bool:
        """Return whether a command can enlarge the state."""
        return writes_keys_or_leases(command) or growth(command) > 0

    def check_command(self, command: Command) -> None:
        """Raise BadCommand if no member would have proposed the command."""
        try:
            match command:
                case PutRequest():
                    check_put(command)
                case DeleteRangeRequest():
                    check_delete_range(command)
                case TxnRequest():
                    # The member that proposed the command has checked its own limit.
                    check_txn(command, max_operations=sys.maxsize)
                case GrantLease(lease_id, ttl) if lease_id == 0 or not 1 <= ttl <= MAX_TTL:
                    raise BadCommand(f"lease {lease_id} with a TTL of {ttl}")
                case Undo(revisions=revisions) if min(revisions, default=0) < 2:
                    raise BadCommand("an undo without valid revisions")
                case AddToken(ttl=ttl) if not 1 <= ttl <= MAX_TTL:
                    raise BadCommand(f"a token with a TTL of {ttl}")
                case SetAlarm(kind=kind) if kind not in (AlarmType.NOSPACE, AlarmType.CORRUPT):
                    raise BadCommand(f"there is no alarm {kind}")
                case _:
                    pass
        except V3Error as error:
            raise BadCommand(f"invalid {type(command).__name__} request: {error}") from None

    def execute(self, command: Any, now: int, user: str = "") -> Result:
        store = self.store
        before, changes = store.revision, store.change_count
        try:
            return self._execute(command, now, user)
        except V3Error as error:
            # A traceback would lead to the callers, which keep the result: a reference cycle.
            return error.with_traceback(None)
        finally:
            if store.revision != before:
                self.revision_times.note_change(now, before, user)
            if store.is_discarding:
                self.discard(store.change_count - changes)

    def _execute(self, command: Any, now: int, user: str) -> Result:
        store = self.store
        if self.alarms:
            check_alarms(self.alarms, command)
        # The most frequent commands come first, because class patterns are slow when uncompiled.
        if isinstance(command, PutRequest):
            return store.put(command)
        if isinstance(command, TxnRequest):
            return store.txn(command)
        match command:
            case DeleteRangeRequest():
                return store.delete_range(command)
            case RenewLeases(lease_ids):
                return store.renew_leases(lease_ids, now)
            case GrantLease(lease_id, ttl):
                store.grant_lease(lease_id, ttl, now)
            case Revert() | Undo():
                reversion = Reversion(store, command, self.auth.writable(user))
                for _ in reversion.steps():
                    pass
                reversion.apply()
                return reversion.response()
            case RevokeLease(lease_id, owner):
                if owner:
                    # The lease can have got keys since a member checked the permission.
                    access = self.auth.access_of(owner)
                    access.check(may_change_lease, LeaseRevokeRequest(lease_id), store.leases)
                store.revoke_lease(lease_id)
            case Compact(revision):
                store.compact(revision)
                self.revision_times.compact(revision)
                self.discard()
            case SetAlarm(member_id, kind, is_active):
                return self._set_alarm(Alarm(member_id, AlarmType(kind)), is_active=is_active)
            case SetClock(clock, since):
                self.revision_times.set_clock(now, clock, since, store.revision)
            case _:
                self.auth.execute(command, now)
        return None

    def discard(self, added: int = 0) -> None:
        """Free some compacted versions: more than the number that was just `added`.

        Members may do this at different times, because no result depends on it.
        """
        if self.store.is_discarding and not self.store.can_discard:
            return  # Snapshots and large reads still need them.
        began_at, is_compaction = self.compaction_times.clock(), self.store.is_discarding
        self.store.discard(_DISCARDED_VERSIONS + added)
        if is_compaction:
            self.compaction_times.add_step(began_at, is_last=not self.store.is_discarding)

    def alarm_names(self) -> list[str]:
        """Return the names of the active alarms, such as "NOSPACE"."""
        return sorted({alarm.kind.name for alarm in self.alarms})

    def owned_alarms(self) -> list[tuple[str, int]]:
        """Return the name of each active alarm, with the member that it was raised for."""
        return [(alarm.kind.name, alarm.member_id) for alarm in self.alarms]

    def _set_alarm(self, alarm: Alarm, *, is_active: bool) -> bool:
        """Change an alarm; return whether it is active, or was."""
        was_active = alarm in self.alarms
        if is_active:
            self.alarms.add(alarm)
            self.alarm_activations += 1
        else:
            self.alarms.discard(alarm)
        if is_active != was_active:
            state = "activated" if is_active else "deactivated"
            log.warning("alarm %s of member %x is %s", alarm.kind.name, alarm.member_id, state)
        return is_active or was_active

    def outcome(self, result: object) -> tuple[int, str]:
        """Return what the consistency check digests for this result.

        Equal states of two members give equal values. After a change here, raise DIGEST_VERSION.
        The values cover the revisions, the content that the last change replaced, and the error.
        """
        revisions = self.store.revision + self.auth.revision
        if isinstance(result, V3Error):
            return revisions, result.message
        replaced = self.store.last_replaced_value()[:_COMPARED_BYTES]
        return revisions + (crc32(replaced) << 32), ""

    def on_membership_changed(self, hidden_keys: int) -> None:
        """Tell who watches the members. Revisions do not count these changes."""
        self.on_members()

    def next_expiration(self) -> int | None:
        """Return the cluster time at which the first lease or token expires; None without any."""
        times = (self.store.next_expiration(), self.auth.next_expiration())
        return min((time for time in times if time is not None), default=None)

    def expire(self, now: int, limit: int) -> None:
        """Revoke leases that have expired, until about `limit` keys are deleted, and tokens."""
        before = self.store.revision
        self.store.expire(now, limit)
        if self.store.revision != before:
            self.revision_times.note_change(now, before, None)
        self.auth.expire(now)

    def add_reader(self, interrupt: Interrupt) -> PastReader:
        return self.store.add_reader(interrupt)

    def capture(self) -> Iterator[bytes]:
        times, alarms = self.revision_times.capture(), [encode_alarms(self.alarms)]
        return chain(times, self.auth.capture(), alarms, self.store.capture())

    def restore_in_steps(self, chunks: Iterator[bytes]) -> Steps[Callable[[], None]]:
        """Decode the chunks of a capture; return a function that replaces the state.

        Raises ValueError.
        """
        times = RevisionTimes()
        try:
            while times.take(value := _unpack(next(filter(None, chunks), b""))):
                yield
        except (ValueError, TypeError, msgpack.UnpackException) as error:
            raise BadAuth(f"no users: {error}") from error
        auth = V3Auth.decode(value)
        alarms = decode_alarms(next(chunks, b""))
        store = yield from Store.restore_in_steps(chunks)
        times.drop_sampled_times(store.compact_revision)

        def install() -> None:
            self.auth.install(auth)
            self.alarms.clear()
            self.alarms.update(alarms)
            self.revision_times.install(times)
            # Last, because watchers receive the events that they have missed.
            self.store.install(store)

        return install


def _unpack(chunk: bytes) -> object:
    return msgpack.unpackb(chunk, unicode_errors="surrogateescape")


def _do_nothing() -> None: ...
