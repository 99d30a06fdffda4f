"""Sends every shape of a small transaction, and compares the outcome with a naive model."""

import operator
from itertools import product
from typing import Any

import pytest

from pyetcd.protocol.messages import rpc
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.lease import LeaseGrantRequest
from pyetcd.protocol.v3_errors import DUPLICATE_KEY, KEY_NOT_FOUND, LEASE_NOT_FOUND
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client
from tests.pyetcd.v3.shapes import operation, placements, request_in

FIELDS = {"CREATE": "create_revision", "MOD": "mod_revision"}
OPERATORS = {
    "EQUAL": operator.eq,
    "NOT_EQUAL": operator.ne,
    "GREATER": operator.gt,
    "LESS": operator.lt,
}
READ = rpc.RangeRequest(b"a")
TRUE, FALSE = rpc.Compare(key=b"none", version=0), rpc.Compare(key=b"none", version=1)


@pytest.fixture
def client() -> Client:
    cluster = SimulatedCluster(1)
    return Client(cluster, cluster.leader)


def outcomes(client: Client, txns: list[rpc.TxnRequest]) -> list[Any]:
    calls = [client.begin("KV.Txn", txn) for txn in txns]
    client.cluster.run(1)
    return [call.messages[0] if call.ended == "OK" else call.ended for call in calls]


@pytest.mark.sampled
@pytest.mark.parametrize("target", rpc.CompareTarget)
def test_comparison_must_hold_for_every_key_in_its_range(client, target):
    client.ask("Lease.LeaseGrant", LeaseGrantRequest(60, 3))
    for put in ((b"a", b"1"), (b"b", b"2", 3), (b"c", b""), (b"b", b"4", 3), (b"x", b"1", 3)):
        client.ask("KV.Put", rpc.PutRequest(*put))
    client.ask("KV.DeleteRange", rpc.DeleteRangeRequest(b"x"))
    stored = client.ask("KV.Range", rpc.RangeRequest(b"a", b"z")).kvs
    field = FIELDS.get(target.name, target.name.lower())
    operands = [b"", b"1", b"2", b"4", b"5"] if field == "value" else range(7)
    ranges = [(b"a", b"c"), (b"b", b"d"), (b"a", b"z"), (b"x", b"z"), (b"b", b""), (b"x", b"")]
    ranges += [(b"y", b""), (b"b", b"\0")]
    txns, expected = [], []
    for (key, end), result, operand in product(ranges, rpc.CompareResult, [None, *operands]):
        kvs = [kv for kv in stored if kv.key == key or key < kv.key < end.replace(b"\0", b"z")]
        values = [getattr(kv, field) for kv in kvs or [KeyValue()]]
        holds = all(OPERATORS[result.name](value, operand or operands[0]) for value in values)
        expected.append(holds and (bool(kvs) or field != "value"))
        compare = rpc.Compare(result, target, key, range_end=end, **{field: operand})
        txns.append(rpc.TxnRequest([compare]))
    for txn, response, holds in zip(txns, outcomes(client, txns), expected, strict=True):
        assert response.succeeded == holds, txn


@pytest.mark.sampled
def test_comparison_covers_the_last_key_of_a_large_range(client):
    for number in range(3000):
        client.store.put(rpc.PutRequest(b"a%04d" % number))
    newest = client.store.revision
    less = rpc.CompareResult.LESS, rpc.CompareTarget.MOD
    compares = [rpc.Compare(*less, b"a", range_end=b"b", mod_revision=newest + n) for n in (0, 1)]
    responses = outcomes(client, [rpc.TxnRequest([compare]) for compare in compares])
    assert [response.succeeded for response in responses] == [False, True]


def executed(request: Any) -> list[Any]:
    if not isinstance(request, rpc.TxnRequest):
        return [request]
    branch = request.failure if FALSE in request.compare else request.success
    return [part for wrapped in branch for part in executed(request_in(wrapped))]


def conditional(request: Any) -> list[rpc.TxnRequest]:
    """Return each placement of a request, under each short list of comparisons."""
    return [
        rpc.TxnRequest(compares, txn.success, txn.failure)
        for txn in placements(request, READ, depth=1)
        for compares in ([TRUE, TRUE], [TRUE, FALSE], [FALSE, TRUE])
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("put", "error"),
    [
        (rpc.PutRequest(b"k"), None),
        (rpc.PutRequest(b"k", lease=9), LEASE_NOT_FOUND),
        (rpc.PutRequest(b"k", ignore_value=True), KEY_NOT_FOUND),
        (rpc.PutRequest(b"k", ignore_lease=True), KEY_NOT_FOUND),
    ],
)
def test_only_the_chosen_branches_run_and_an_error_in_them_changes_nothing(client, put, error):
    inner = conditional(put)
    txns = inner + [outer for txn in inner for outer in conditional(txn)]
    if error:
        earlier = operation(rpc.PutRequest(b"earlier"))
        txns = [
            rpc.TxnRequest(txn.compare, [earlier, *txn.success], [earlier, *txn.failure])
            for txn in txns
        ]
    index, writes = client.member.server.raft_index, 0
    for txn, outcome in zip(txns, outcomes(client, txns), strict=True):
        if error and put in executed(txn):
            assert outcome == error, txn
        else:
            writes += bool(error) or put in executed(txn)
            assert outcome.header.revision == 1 + writes, txn
    (written,) = client.ask("KV.Range", rpc.RangeRequest(b"a", b"z")).kvs
    assert written.version == writes
    assert client.member.server.raft_index >= index + writes, "a write has bypassed the log"


def changed_keys(operations: list[rpc.RequestOp]) -> tuple[set[bytes], set[bytes]]:
    """Return the keys that are put and deleted. Raises KeyError where etcd finds a duplicate."""
    puts, deleted = set(), set()
    order = [rpc.DeleteRangeRequest, rpc.TxnRequest, rpc.PutRequest]
    for part in sorted(map(request_in, operations), key=lambda part: order.index(type(part))):
        if isinstance(part, rpc.TxnRequest):
            new, gone = map(
                set.union, changed_keys(part.success), changed_keys(part.failure), strict=True
            )
        elif isinstance(part, rpc.PutRequest):
            new, gone = {part.key}, set()
        else:
            end = part.range_end or part.key + b"\0"
            new, gone = set(), {key for key in (b"a", b"b", b"c") if part.key <= key < end}
        if new & (puts | deleted):
            raise KeyError(new)
        puts, deleted = puts | new, deleted | gone
    return puts, deleted


PUTS = [operation(rpc.PutRequest(key)) for key in (b"a", b"b", b"c")]
DELETIONS = [
    operation(rpc.DeleteRangeRequest(*keys))
    for keys in ([b"a"], [b"b"], [b"c"], [b"a", b"b"], [b"a", b"d"], [b"b", b"\0"])
]


@pytest.mark.slow
@pytest.mark.parametrize("branch", ["success", "failure"])
def test_transaction_is_rejected_if_it_could_change_a_key_twice(client, branch):
    groups = [[part] for part in PUTS + DELETIONS]
    groups += [PUTS[:2], PUTS[:1] * 2, DELETIONS[:2], DELETIONS[1:3]]
    nested = [operation(rpc.TxnRequest(**{branch: group})) for group in groups]
    parts = [*PUTS, *DELETIONS, *nested, operation(rpc.TxnRequest([], PUTS[:1], PUTS[:2]))]
    deleting = DELETIONS + nested[3:9] + nested[-2:]
    lists = [*product(parts), *product(parts, parts), *product(deleting, deleting, PUTS)]
    lists += product(nested[:3], nested[:3], PUTS)
    # The other branch is the one that runs.
    compare = FALSE if branch == "success" else TRUE
    txns = [rpc.TxnRequest([compare], **{branch: [*listed]}) for listed in lists]
    for listed, outcome in zip(lists, outcomes(client, txns), strict=True):
        try:
            changed_keys(listed)
        except KeyError:
            assert outcome == DUPLICATE_KEY, listed
        else:
            assert isinstance(outcome, rpc.TxnResponse), listed


@pytest.mark.slow
def test_unknown_target_compares_as_equal(client):
    txns = [rpc.TxnRequest([rpc.Compare(result, 9, b"a")]) for result in rpc.CompareResult]
    expected = [result.name == "EQUAL" for result in rpc.CompareResult]
    assert [response.succeeded for response in outcomes(client, txns)] == expected
