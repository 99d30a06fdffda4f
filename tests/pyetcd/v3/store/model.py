"""A second implementation of the store that is short and slow.

It copies all keys for each revision.
"""

from typing import NamedTuple

from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.rpc import (
    DeleteRangeResponse,
    PutResponse,
    RangeResponse,
    ResponseHeader,
    ResponseOp,
    TxnResponse,
)
from pyetcd.protocol.v3_errors import (
    COMPACTED,
    FUTURE_REVISION,
    KEY_NOT_FOUND,
    LEASE_EXISTS,
    LEASE_NOT_FOUND,
    V3Error,
)

OPERATORS = [
    lambda a, b: a == b,
    lambda a, b: a > b,
    lambda a, b: a < b,
    lambda a, b: a != b,
]
TARGETS = ["version", "create_revision", "mod_revision", "value", "lease"]
SORT_TARGETS = ["key", "version", "create_revision", "mod_revision", "value"]


class Event(NamedTuple):
    revision: int
    key: bytes
    kv: KeyValue | None  # None for a deletion


class Model:
    def __init__(self):
        self.states = {1: {}}
        self.compact_revision = -1
        self.events = []
        self.leases = {}
        self.new_state = None

    @property
    def revision(self):
        return max(self.states)

    @property
    def present(self):
        return self.states[self.revision] if self.new_state is None else self.new_state

    def header(self):
        is_changed = self.new_state is not None and bool(self.new_events)
        return ResponseHeader(revision=self.revision + is_changed)

    # --- requests

    def execute(self, operation):
        """Execute one operation of a transaction as a request of its own."""
        branches = self.choose(operation)
        self.check(operation, branches)
        self.new_state = dict(self.present)
        self.new_events = []
        response = self.run(operation, branches)
        if self.new_events:
            self.states[self.revision + 1] = self.new_state
            self.events += self.new_events
        self.new_state = None
        if operation.request_txn is not None:
            response.response_txn.header = self.header()
        return response

    def choose(self, operation):
        """Return the outcome of each transaction by its identity."""
        txn = operation.request_txn
        if txn is None:
            return {}
        succeeded = all(map(self.holds, txn.compare))
        branches = {id(txn): succeeded}
        for nested in txn.success if succeeded else txn.failure:
            branches |= self.choose(nested)
        return branches

    def holds(self, compare):
        target = TARGETS[compare.target]
        found = self.select(compare, self.present)
        if not found and target == "value":
            return False
        operand = getattr(compare, target) or type(getattr(KeyValue(), target))()
        operator = OPERATORS[compare.result]
        return all(operator(getattr(kv, target), operand) for kv in found or [KeyValue()])

    def check(self, operation, branches):
        if operation.request_txn is not None:
            txn = operation.request_txn
            for nested in txn.success if branches[id(txn)] else txn.failure:
                self.check(nested, branches)
        if operation.request_range is not None:
            revision = operation.request_range.revision
            if revision > self.revision:
                raise V3Error(*FUTURE_REVISION)
            if 0 < revision < self.compact_revision:
                raise V3Error(*COMPACTED)
        if operation.request_put is not None:
            put = operation.request_put
            if put.lease and put.lease not in self.leases:
                raise V3Error(*LEASE_NOT_FOUND)
            if (put.ignore_value or put.ignore_lease) and put.key not in self.present:
                raise V3Error(*KEY_NOT_FOUND)

    def run(self, operation, branches):
        if operation.request_range is not None:
            return ResponseOp(response_range=self.range(operation.request_range))
        if operation.request_put is not None:
            return ResponseOp(response_put=self.put(operation.request_put))
        if operation.request_delete_range is not None:
            return ResponseOp(response_delete_range=self.delete(operation.request_delete_range))
        txn = operation.request_txn
        succeeded = branches[id(txn)]
        operations = txn.success if succeeded else txn.failure
        responses = [self.run(nested, branches) for nested in operations]
        return ResponseOp(response_txn=TxnResponse(ResponseHeader(), succeeded, responses))

    def select(self, request, state):
        """Return the key-value pairs of a range in order."""
        end = request.range_end or request.key + b"\0"
        return [
            state[key]
            for key in sorted(state)
            if key >= request.key and (key < end or request.range_end == b"\0")
        ]

    def range(self, request):
        kvs = self.select(
            request, self.states[request.revision] if request.revision > 0 else self.present
        )
        count = len(kvs)
        if request.count_only:
            return RangeResponse(self.header(), count=count)
        kvs = [
            kv
            for kv in kvs
            if request.min_mod_revision <= kv.mod_revision
            and kv.mod_revision <= (request.max_mod_revision or 1000)
            and request.min_create_revision <= kv.create_revision
            and kv.create_revision <= (request.max_create_revision or 1000)
        ]
        target = SORT_TARGETS[request.sort_target]
        kvs.sort(key=lambda kv: getattr(kv, target), reverse=request.sort_order == 2)
        more = 0 < request.limit < len(kvs)
        if request.limit > 0:
            kvs = kvs[: request.limit]
        if request.keys_only:
            kvs = [
                KeyValue(kv.key, kv.create_revision, kv.mod_revision, kv.version, lease=kv.lease)
                for kv in kvs
            ]
        return RangeResponse(self.header(), kvs, more, count)

    def put(self, request):
        previous = self.present.get(request.key)
        revision = self.revision + 1
        old = previous or KeyValue(create_revision=revision)
        kv = KeyValue(
            request.key,
            old.create_revision,
            revision,
            old.version + 1,
            old.value if request.ignore_value else request.value,
            old.lease if request.ignore_lease else request.lease,
        )
        self.present[request.key] = kv
        self.new_events.append(Event(revision, request.key, kv))
        return PutResponse(self.header(), previous if request.prev_kv else None)

    def delete(self, request):
        kvs = self.select(request, self.present)
        for kv in kvs:
            del self.present[kv.key]
            self.new_events.append(Event(self.revision + 1, kv.key, None))
        return DeleteRangeResponse(self.header(), len(kvs), kvs if request.prev_kv else None)

    # --- compaction and leases

    def compact(self, revision):
        if revision <= self.compact_revision:
            raise V3Error(*COMPACTED)
        if revision > self.revision:
            raise V3Error(*FUTURE_REVISION)
        self.compact_revision = revision

    def grant_lease(self, id, ttl, now):
        if id in self.leases:
            raise V3Error(*LEASE_EXISTS)
        self.leases[id] = (now + ttl * 1_000_000_000, ttl)

    def revoke_lease(self, id):
        if id not in self.leases:
            raise V3Error(*LEASE_NOT_FOUND)
        del self.leases[id]
        keys = sorted(key for key, kv in self.present.items() if kv.lease == id)
        if keys:
            self.events += [Event(self.revision + 1, key, None) for key in keys]
            state = {key: kv for key, kv in self.present.items() if key not in keys}
            self.states[self.revision + 1] = state

    def renew_leases(self, ids, now):
        ttls = [self.leases[id][1] if id in self.leases else 0 for id in ids]
        for id in set(ids) & set(self.leases):
            self.leases[id] = (now + self.leases[id][1] * 1_000_000_000, self.leases[id][1])
        return ttls

    def expire(self, now):
        for expiration, id in sorted((end, id) for id, (end, _) in self.leases.items()):
            if expiration <= now:
                self.revoke_lease(id)
