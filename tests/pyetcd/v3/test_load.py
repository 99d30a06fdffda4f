"""The estimates of `top` are close, and its memory is bounded."""

from collections import Counter
from types import SimpleNamespace

import pytest

from pyetcd.protocol.messages.rpc import (
    Compare,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from pyetcd.v3.load import MAX_NAME_LENGTH, WINDOW_SECONDS, Load
from pyetcd.v3.services.top import prefix_of


class Clocked(Load):
    def __init__(self):
        super().__init__()
        self.tick()

    def tick(self):
        self.start(lambda seconds, callback: None)

    def send(self, address, key=b"k", size=10, is_request=True):
        call = SimpleNamespace(remote_address=address)
        self.sampler.count(call, PutRequest(key), size, is_request)

    def totals(self, column):
        totals = Counter()
        for second in self.seconds:
            for source, figures in second.items():
                totals[source.address] += figures[column]
        return totals


def test_busy_member_estimates_shares_and_does_not_miss_a_rare_large_response():
    load = Clocked()
    for _ in range(10):
        for number in range(4000):
            load.send("rare" if number % 4 == 0 else "busy")
        load.send("lister", size=5_000_000, is_request=False)
        load.tick()
    assert load.totals(0) == pytest.approx({"busy": 30_000, "rare": 10_000, "lister": 0}, rel=0.15)
    assert load.totals(2)["lister"] == pytest.approx(50_000_000, rel=0.01)


def test_counts_are_exact_again_after_a_burst_and_expire_after_a_minute():
    load = Clocked()
    for _ in range(5000):
        load.send("burst")
    load.tick()
    for _ in range(WINDOW_SECONDS):
        load.tick()
        load.send("quiet")
    assert load.totals(0) == {"quiet": WINDOW_SECONDS}


def test_memory_is_bounded_for_any_keys_users_and_addresses():
    load = Clocked()
    load.user_of = lambda call: "u" * 1000
    for number in range(30_000):
        load.send(f"{number}:1", b"%d" % number * 100, size=number * 1000)
    (second,) = load.seconds
    assert len(second) < 3000
    assert {(len(record.user), len(record.key) <= MAX_NAME_LENGTH) for record in second} == {
        (128, True)
    }


@pytest.mark.parametrize(
    "operation",
    [
        RequestOp(request_range=RangeRequest(b"k")),
        RequestOp(request_put=PutRequest(b"k")),
        RequestOp(request_delete_range=DeleteRangeRequest(b"k")),
        RequestOp(request_txn=TxnRequest([Compare(key=b"k")])),
    ],
)
def test_transaction_is_attributed_to_its_first_key(operation):
    load = Clocked()
    call = SimpleNamespace(remote_address="client:1")
    load.sampler.count(call, TxnRequest(success=[operation]), 10, True)
    assert [source.key for source in load.seconds[-1]] == [b"k"]


@pytest.mark.parametrize(
    ("key", "depth", "prefix"),
    [
        (b"/registry/pods/default/web", 2, b"/registry/pods/"),
        (b"/registry/pods/default/web", 10**9, b"/registry/pods/default/"),
        (b"/registry/pods/", 1, b"/registry/"),
        (b"jobs/17", 2, b"jobs/"),
        (b"/color", 2, b"/color"),
        (b"", 2, b""),
    ],
)
def test_prefix_is_the_folder_of_a_key(key, depth, prefix):
    assert prefix_of(key, depth) == prefix
