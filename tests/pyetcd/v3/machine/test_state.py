"""The commands of the v3 API."""

import msgpack
import pytest

from pyetcd.base.scheduler import finish
from pyetcd.protocol.messages.maintenance import AlarmType
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest, RequestOp, TxnRequest
from pyetcd.protocol.v3_errors import LEASE_NOT_FOUND, V3Error
from pyetcd.server.commands import BadCommand, Command, check_command
from pyetcd.v3.machine.commands import (
    AUTOMATIC,
    AddToken,
    AddUser,
    Compact,
    DeleteUser,
    GrantLease,
    RenewLeases,
    RenewToken,
    RevokeLease,
    SetAlarm,
)
from pyetcd.v3.machine.state import V3State


@pytest.mark.parametrize(
    "command",
    [
        PutRequest(b""),
        DeleteRangeRequest(b""),
        TxnRequest(success=[RequestOp()]),
        GrantLease(0, 60),
        GrantLease(1, 0),
        GrantLease(1, 1 << 62),
        AddToken(b"", "a", 1 << 62),
        SetAlarm(1, 0, True),
    ],
)
def test_command_without_valid_request_is_refused(command: Command) -> None:
    """Otherwise, another member could stop the whole cluster."""
    with pytest.raises(BadCommand):
        check_command(command)


def test_refusal_is_a_result() -> None:
    result = V3State().execute(RevokeLease(7, ""), now=0)
    assert isinstance(result, V3Error)
    assert (result.code, result.message) == LEASE_NOT_FOUND


def test_outcome_differs_if_a_replaced_value_differs() -> None:
    """Members compare outcomes to find out whether their stores differ."""
    outcomes = set()
    for value in (b"1", b"2"):
        state = V3State()
        state.execute(PutRequest(b"a", value), now=0)
        outcomes.add(state.outcome(state.execute(PutRequest(b"a"), now=0)))
    assert len(outcomes) == 2


def test_commands_free_compacted_versions() -> None:
    state = V3State()
    put = PutRequest(b"a", b"value")
    for _ in range(1000):
        state.execute(put, now=0)
    size = state.store.history_size
    state.execute(Compact(1000), now=0)
    for _ in range(10):
        state.execute(put, now=0)
    assert state.store.history_size < size / 50


def test_restored_state_has_keys_users_and_alarms() -> None:
    state, restored = V3State(), V3State()
    state.execute(PutRequest(b"a", b"1"), now=0)
    # Another member can send any bytes as a name.
    state.execute(AddUser("\udcff", None), now=0)
    state.execute(SetAlarm(1, AlarmType.NOSPACE, True), now=0)
    restored.execute(SetAlarm(2, AlarmType.CORRUPT, True), now=0)
    chunks = list(state.capture())
    finish(restored.restore_in_steps(iter(chunks)))()
    assert list(restored.capture()) == chunks
    assert "\udcff" in restored.auth.users
    assert restored.alarms == state.alarms


@pytest.mark.parametrize("chunks", [[], [b"\xc1"], [b"\xc0"]])
def test_malformed_users_in_a_snapshot_are_refused(chunks: list[bytes]) -> None:
    with pytest.raises(ValueError, match="invalid auth state"):
        finish(V3State().restore_in_steps(iter(chunks)))


@pytest.mark.parametrize(
    "value", [None, ["alarms", 1], ["alarms", [1]], ["alarms", [["a", 1]]], ["alarms", [[1, 9]]]]
)
def test_malformed_alarms_in_a_snapshot_are_refused(value: object) -> None:
    users, _, *store = V3State().capture()
    with pytest.raises(ValueError, match=r"alarm|Alarm"):
        finish(V3State().restore_in_steps(iter([users, msgpack.packb(value), *store])))


def test_large_transactions_free_as_much_as_they_add() -> None:
    state = V3State()
    puts = [RequestOp(request_put=PutRequest(b"%d" % number)) for number in range(1000)]
    for _ in range(3):
        state.execute(TxnRequest(success=puts), now=0)
    state.execute(Compact(state.store.revision), now=0)
    count = state.store.history.count_since(1)
    state.execute(TxnRequest(success=puts), now=0)
    assert state.store.history.count_since(1) < count


def test_overlapping_readers_do_not_prevent_freeing() -> None:
    state = V3State()
    store = state.store
    frozen = store.freeze()
    for round in range(5):
        for _ in range(50):
            state.execute(PutRequest(b"a", b"%d" % round), now=0)
        state.execute(Compact(store.revision), now=0)
        frozen, older = store.freeze(), frozen
        state.discard()
        expected = [b"%d" % (round - 1)] if round else []
        assert [version.value for page in older.at(older.revision) for version in page] == expected
        assert [version.value for version in older.history()] == expected
        older.pin.release()
    assert store.history.count_since(1) <= 51
    store.check()


def test_capture_is_not_affected_by_a_command_that_is_applied_before_it_is_encoded() -> None:
    """Restoring it leaves nothing of the previous state."""
    state, restored = V3State(), V3State()
    for command in (
        *(GrantLease(7, 60), PutRequest(b"a", lease=7), RenewLeases((7,)), RevokeLease(7, "")),
        *(AddUser("a", None), AddToken(b"digest", "a", 60), RenewToken(b"digest"), DeleteUser("a")),
        *(Compact(3), SetAlarm(1, AlarmType.CORRUPT, True)),
    ):
        expected, capture = b"".join(state.capture()), state.capture()
        state.execute(command, now=state.next_expiration() or 0)
        finish(restored.restore_in_steps(capture))()
        assert b"".join(restored.capture()) == expected != b"".join(state.capture()), command


@pytest.mark.parametrize("user", ["", "root", AUTOMATIC])
def test_only_an_automatic_compaction_remembers_the_names_of_deleted_keys(user: str) -> None:
    state = V3State()
    for command in (PutRequest(b"a"), DeleteRangeRequest(b"a"), PutRequest(b"b"), Compact(4)):
        state.execute(command, 0, user)
    spans = [(span.first, span.last, span.deleted_at) for span in state.store.deletions.spans]
    assert spans == ([(b"a", b"a", 3)] if user == AUTOMATIC else [])
