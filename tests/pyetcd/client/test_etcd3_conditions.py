"""The conditional writes and locks of `pyetcd.client.etcd3`, in every state of their key."""

import operator
from itertools import product

import pytest

from pyetcd.client import Compare, etcd3
from pyetcd.client.etcd3 import exceptions
from pyetcd.client.v3.watch_connection import CannotResume
from tests.pyetcd.other_writes import NEW, OLD, SEQUENCES, write_all

pytestmark = pytest.mark.slow

OPERATORS = {"==": operator.eq, "!=": operator.ne, "<": operator.lt, ">": operator.gt}


@pytest.fixture
def client(etcd):
    with etcd3.client(etcd.url) as connected:
        yield connected


def test_every_comparison_of_both_clients_chooses_the_right_branch(etcd, client):
    write_all(etcd.client, "other", OLD, OLD)
    write_all(etcd.client, "k", b"0", b"2")
    kv, build = etcd.client.get("k"), client.transactions
    targets = "value", "version", "create_revision", "mod_revision"
    for target, sign, offset in product(targets, OPERATORS, (-1, 0, 1)):
        operand = str(2 + offset) if target == "value" else getattr(kv, target) + offset
        expected, kind = OPERATORS[sign](0, offset), getattr(build, target.split("_")[0])
        assert etcd.client.txn([Compare("k", target, sign, operand)], []).succeeded == expected
        for keys in (["k"], ["j", "l"]):
            conditions = [build.version("k") > 0, OPERATORS[sign](kind(*keys), operand)]
            assert client.transaction(conditions) == (expected, [])
            branches = [[build.put(key, str(side)) for key in "ab"] for side in (True, False)]
            client.transaction([], [build.txn(conditions, *branches)])
            assert client.get("b")[0] == str(expected).encode(), (target, sign, offset)


def test_incomplete_transaction_is_rejected(client):
    with pytest.raises(ValueError, match="not compared with anything"):
        client.transaction([client.transactions.version("k")])
    with pytest.raises(TypeError, match="expected the put"):
        client.transaction([], ["k"])


def test_operations_affect_exactly_their_ranges(client):
    for key in ("a", "a/", "a/1", "a0", "b", "b1", "c"):
        client.put(key, key)
    client.delete_prefix("a/")
    assert client.delete("b", True, True).prev_kvs[0].value == b"b"
    assert client.put("c", "", prev_kv=True).prev_kv.value == b"c"
    _, (found,) = client.transaction([], [client.transactions.get("a", "c")])
    assert [value for value, _ in found] == [b"a", b"a0", b"b1"]


def test_conditional_puts_write_only_if_their_condition_holds(etcd, client):
    lease = client.lease(60)
    for value in (None, b"", OLD, NEW):
        write_all(etcd.client, "k", value)
        assert client.put_if_not_exists("k", "mine", lease) == (value is None)
        kv = etcd.client.get("k")
        assert (kv.value, kv.lease) == ((b"mine", lease.id) if value is None else (value, 0))
        for expected in (b"", OLD, b"mine"):
            write_all(etcd.client, "k", value)
            assert client.replace("k", expected, b"mine") == (value == expected)
            assert client.get("k")[0] == (b"mine" if value == expected else value)


@pytest.mark.parametrize("name", ["job", b"job"])
def test_lock_neither_claims_nor_deletes_a_key_that_has_changed(etcd, client, name):
    key = "/locks/job"
    for writes in SEQUENCES:
        etcd.client.delete(key)
        with client.lock(name) as lock:
            assert etcd.client.get(key).lease == lock.lease.id
            write_all(etcd.client, key, *writes)
            theirs = etcd.client.get(key) if writes else None
            assert lock.is_acquired() == (not writes)
            assert not (theirs and lock.acquire(1e-9))
        assert etcd.client.get(key) == theirs


def test_expired_holder_cannot_affect_its_successor(etcd, client, reseed):
    reseed()
    first = client.lock("job", 60)
    reseed()
    second = client.lock("job", 600)
    assert (first.acquire(0), second.acquire(0), second.release()) == (True, False, False)
    etcd.advance(61)
    assert second.acquire(0)
    assert (first.is_acquired(), first.release(), first.acquire(0)) == (False, False, False)
    assert (second.is_acquired(), etcd.client.lease_list()) == (True, (second.lease.id,))


@pytest.mark.parametrize("outcome", ["event", "timeout", "compacted", "restored", "disconnected"])
def test_waiter_acquires_a_lock_only_by_creating_its_key(etcd, client, monkeypatch, outcome):
    def watch_once(key, timeout, start_revision):
        assert (timeout is None) == (outcome == "disconnected")
        assert start_revision == etcd.client.get_prefix("").revision + 1
        waits.append(key)
        if len(waits) == 2:
            holder.release()
        if outcome != "event":
            raise errors.get(outcome, exceptions.ConnectionFailedError()) from cause

    errors = {
        "timeout": exceptions.WatchTimedOut(),
        "compacted": exceptions.RevisionCompactedError(1),
    }
    cause = CannotResume() if outcome == "restored" else None
    waits, waiter = [], client.lock("job")
    monkeypatch.setattr(client, "watch_once", watch_once)
    with client.lock("job") as holder:
        if outcome == "disconnected":
            with pytest.raises(exceptions.ConnectionFailedError), waiter:
                pytest.fail("the block has run")
        else:
            assert (waiter.acquire(600), waiter.is_acquired(), len(waits)) == (True, True, 2)


def test_lease_of_a_lock_reports_its_time_and_is_never_revived(etcd, client):
    with client.lock("job", 1000) as lock:
        lease = lock.lease
        for _ in range(2):
            etcd.advance(600)
            assert 0 < lease.remaining_ttl < 500
            assert (lease.granted_ttl, lease.keys, lock.refresh()[0].TTL) == (
                1000,
                [b"/locks/job"],
                1000,
            )
        lease.revoke()
        assert (lock.refresh()[0].TTL, lease.remaining_ttl, lock.is_acquired()) == (0, -1, False)
