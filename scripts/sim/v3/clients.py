"""Clients of the v3 API: transactions, reads, compactions and leases.

The simulation and the fault tests (`scripts.soak`) use the same clients, through different channels
to the members. The clients check their results against `V3History`.
"""

from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any, Final

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.lease import (
    LeaseGrantRequest,
    LeaseGrantResponse,
    LeaseRevokeRequest,
    LeaseRevokeResponse,
)
from pyetcd.protocol.messages.rpc import (
    CompactionRequest,
    Compare,
    CompareTarget,
    DeleteRangeRequest,
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    TxnRequest,
    TxnResponse,
)
from pyetcd.protocol.v3_errors import (
    COMPACTED,
    FAILED_PRECONDITION,
    FUTURE_REVISION,
    INVALID_ARGUMENT,
    LEASE_NOT_FOUND,
    NOT_FOUND,
    NOT_SUPPORTED_BY_LEARNERS,
    OUT_OF_RANGE,
    V3Error,
)
from raft.sim import Unsafe, World
from scripts.sim.actor import Actor
from scripts.sim.network.link import do_nothing
from scripts.sim.records.v3 import ALL, V3History, V3Lease
from scripts.sim.v3.channel import Channel, Find, OnAnswer

# The only error codes that guarantee that a request was not applied
_REFUSALS: Final = (INVALID_ARGUMENT, NOT_FOUND, FAILED_PRECONDITION, OUT_OF_RANGE)
# How many of the newest leases a client chooses from. Most older leases have already expired.
_LEASES: Final = 3


class V3Client(Actor):
    """Sends one request at a time, and switches members periodically and after failures.

    Every third client is read-only, in order to test reads on isolated members. A client that also
    writes would soon get stuck on a write to such a member.
    """

    def __init__(
        self,
        world: World,
        history: V3History,
        number: int,
        find: Find,
        *,
        kept_revisions: int,
        value_bytes: int = 0,
    ) -> None:
        """Start a client that picks members with `find`.

        The client's compactions keep at least `kept_revisions` revisions, so watches can resume.
        """
        super().__init__(world, f"v3 client {number}", world.options.think_us)
        self._history = history
        self._find = find
        self._number = number
        self._kept_revisions = kept_revisions
        self._value_bytes = value_bytes
        self._values = 0
        self._channel: Channel | None = None
        # The highest revision that the current member has returned
        self._seen_revision = 0

    def _act(self) -> None:
        if self._channel is None or self._random.random() < 0.1:
            self._channel, self._seen_revision = self._find(), 0
        if self._channel is None:
            self._rest()
        else:
            self._choose(self._random)(self._random)

    def _choose(self, rng: Random) -> Callable[[Random], None]:
        if self._number % 3 == 2:
            return rng.choice((self._read, self._read_here))
        often = (self._swap, self._swap, self._put_two, self._read, self._read_here)
        with_lease = (self._renew, self._renew, self._put_leased, self._put_leased, self._revoke)
        leases = (self._grant, *map(self._with_lease, with_lease))
        actions = [*often, *often, *often, *leases]
        if not self._history.retained_revisions:
            actions.append(self._compact)
        return rng.choice(actions)

    def _ask(self, name: str, request: Message, on_answer: OnAnswer) -> None:
        """Send a request, and call `on_answer` only if its outcome is known."""

        def answered(response: Any) -> None:
            if isinstance(response, V3Error) and (
                response.code not in _REFUSALS or response.args == NOT_SUPPORTED_BY_LEARNERS
            ):
                self._world.count("v3 requests not answered")
                self._channel = None
            else:
                self._world.count("v3 requests answered")
                on_answer(response)
            self._rest()

        assert self._channel is not None, "no member"
        self._channel.ask(name, request, answered)

    # ------------------------------------------------------------------------------------ writes

    def _new_value(self) -> bytes:
        self._values += 1
        return (b"%d.%d" % (self._number, self._values)).ljust(self._value_bytes)

    def _swap(self, rng: Random) -> None:
        """Put or delete a key if its `mod_revision` is the expected one; otherwise read it."""
        history = self._history
        key = b"register/%d" % rng.randint(1, self._world.options.keys)
        content = history.contents[history.revision].get(key)
        expected = 0 if content is None or rng.random() < 0.1 else content.mod_revision
        value = self._new_value()
        change = RequestOp(request_put=PutRequest(key, value))
        if expected and rng.random() < 0.2:
            change = RequestOp(request_delete_range=DeleteRangeRequest(key))
        request = TxnRequest(
            [Compare(target=CompareTarget.MOD, key=key, mod_revision=expected)],
            [change],
            [RequestOp(request_range=RangeRequest(key))],
        )
        asked = history.answered_revision

        def answered(response: TxnResponse) -> None:
            revision = self._see(response, asked + response.succeeded)
            history.when(revision, partial(check, response, revision))

        def check(response: TxnResponse, revision: int) -> None:
            before = history.contents[revision - response.succeeded].get(key)
            found = 0 if before is None else before.mod_revision
            if response.succeeded != (found == expected):
                raise Unsafe(f"revision {revision}: compared {found} with {expected}")
            if response.succeeded:
                self._require_change(revision, [change])
                return
            history.refuse(key, value)
            read = response.responses[0].response_range
            assert read is not None, "no response to the read"
            if [kv.mod_revision for kv in read.kvs] != ([found] if found else []):
                raise Unsafe(f"revision {revision}: read {read}, not revision {found}")

        self._ask("KV.Txn", request, answered)

    def _put_two(self, rng: Random) -> None:
        """Put two keys in one transaction, whose last operation is sometimes invalid."""
        value = self._new_value()
        puts = [RequestOp(request_put=PutRequest(key, value)) for key in (b"twin/2", b"twin/1")]
        is_refused = rng.random() < 0.3
        if is_refused:
            self._history.refuse(b"twin/1", value)
            puts.append(RequestOp(request_put=PutRequest(b"twin/3", value, lease=1)))
        asked = self._history.answered_revision

        def answered(response: TxnResponse | V3Error) -> None:
            if isinstance(response, V3Error) != is_refused:
                raise Unsafe(f"a transaction was answered {response}")
            if isinstance(response, TxnResponse):
                self._check_change(response, asked, puts)

        self._ask("KV.Txn", TxnRequest(success=puts), answered)

    def _check_change(self, response: TxnResponse, asked: int, operations: list[RequestOp]) -> None:
        revision = self._see(response, asked + 1)
        self._history.when(revision, partial(self._require_change, revision, operations))

    def _require_change(self, revision: int, operations: list[RequestOp]) -> None:
        """Raise Unsafe unless `revision` contains exactly the changes made by `operations`."""
        changes = len(self._history.changes[revision])
        contents = self._history.contents[revision]
        for operation in operations:
            put = operation.request_put
            if put is not None and (
                put.key not in contents or contents[put.key].value != put.value
            ):
                raise Unsafe(f"revision {revision} was not created by its request")
        if changes != len(operations):
            raise Unsafe(f"revision {revision} has {changes} changes, not {len(operations)}")

    def _compact(self, rng: Random) -> None:
        back = rng.randint(self._kept_revisions, 3 * self._kept_revisions)
        revision = max(1, self._history.revision - back)
        self._history.announce_compaction(revision)
        self._ask("KV.Compact", CompactionRequest(revision), do_nothing)

    # ------------------------------------------------------------------------------------- reads

    def _see(self, response: RangeResponse | TxnResponse, least: int) -> int:
        """Return a linearizable response's revision. Raises Unsafe if it is below `least`.

        `least` is the highest revision returned before the request was sent, plus one for a write.
        """
        assert response.header is not None, "a response without a header"
        revision = response.header.revision
        if revision < least:
            raise Unsafe(f"a response of revision {revision}, but it must be at least {least}")
        self._history.answered_revision = max(self._history.answered_revision, revision)
        self._seen_revision = max(self._seen_revision, revision)
        return revision

    def _read(self, rng: Random) -> None:
        asked = self._history.answered_revision

        def answered(response: RangeResponse) -> None:
            self._check_contents(response, self._see(response, asked))

        self._ask("KV.Range", RangeRequest(ALL, ALL), answered)

    def _read_here(self, rng: Random) -> None:
        """Read all keys from the member's local state, sometimes at a past revision."""
        back = rng.choice((0, 0, rng.randint(1, 2 * self._kept_revisions)))
        first_revision = self._history.first_revision
        revision = max(first_revision, self._history.revision - back) if back else 0
        seen = self._seen_revision

        def answered(response: RangeResponse | V3Error) -> None:
            if isinstance(response, V3Error):
                is_right = (
                    revision < self._history.compact_revision
                    if response.args == COMPACTED
                    else response.args == FUTURE_REVISION and revision > seen
                )
                if not is_right:
                    raise Unsafe(f"a read of revision {revision} is refused: {response}")
                return
            assert response.header is not None, "a response without a header"
            shown = response.header.revision
            if shown < seen:
                raise Unsafe(f"a member goes back from revision {seen} to {shown}")
            self._seen_revision = shown
            self._check_contents(response, revision or shown)

        request = RangeRequest(ALL, ALL, revision=revision, serializable=True)
        self._ask("KV.Range", request, answered)

    def _check_contents(self, response: RangeResponse, revision: int) -> None:
        self._history.when(
            revision, partial(self._history.require_contents, response.kvs, revision)
        )

    # ------------------------------------------------------------------------------------ leases

    def _with_lease(self, action: Callable[[Random, int], None]) -> Callable[[Random], None]:
        """Wrap `action` to run on a recently granted lease, or to grant one if none exists."""

        def act(rng: Random) -> None:
            leases = self._history.leases.items()
            granted = [id for id, lease in leases if lease.promised is not None]
            if granted:
                action(rng, rng.choice(granted[-_LEASES:]))
            else:
                self._grant(rng)

        return act

    def _grant(self, rng: Random) -> None:
        # Make the ID unique across clients. Skip ID 1, which `_put_two` uses as a missing lease.
        lease_id, ttl = self._number << 32 | len(self._history.leases) + 2, rng.randint(1, 4)
        now = self._world.clock.now
        lease = self._history.leases[lease_id] = V3Lease(ttl, now)

        def granted(response: LeaseGrantResponse | V3Error) -> None:
            if isinstance(response, V3Error):
                raise Unsafe(f"lease {lease_id} is refused: {response}")
            lease.acknowledge(now, response.TTL)

        self._ask("Lease.LeaseGrant", LeaseGrantRequest(ttl, lease_id), granted)

    def _put_leased(self, rng: Random, lease_id: int) -> None:
        value = self._new_value()
        keys = [b"lease/%d/%d" % (lease_id, number) for number in (1, 2)]
        puts = [RequestOp(request_put=PutRequest(key, value, lease_id)) for key in keys]
        asked = self._history.answered_revision

        def answered(response: TxnResponse | V3Error) -> None:
            if isinstance(response, V3Error):
                self._check_unknown_lease(lease_id, response)
            else:
                self._check_change(response, asked, puts)

        self._ask("KV.Txn", TxnRequest(success=puts), answered)

    def _renew(self, rng: Random, lease_id: int) -> None:
        lease, now = self._history.leases[lease_id], self._world.clock.now
        lease.asked = now

        def renewed(response: LeaseKeepAliveResponse) -> None:
            if response.TTL:
                lease.acknowledge(now, response.TTL)
            else:
                self._history.require_expired(lease_id)

        self._ask("Lease.LeaseKeepAlive", LeaseKeepAliveRequest(lease_id), renewed)

    def _revoke(self, rng: Random, lease_id: int) -> None:
        self._history.leases[lease_id].is_revoked = True

        def revoked(response: LeaseRevokeResponse | V3Error) -> None:
            if isinstance(response, V3Error):
                self._check_unknown_lease(lease_id, response)

        self._ask("Lease.LeaseRevoke", LeaseRevokeRequest(lease_id), revoked)

    def _check_unknown_lease(self, lease_id: int, error: V3Error) -> None:
        """Check that `error` is "lease not found", and that the lease did not expire early."""
        if error.args != LEASE_NOT_FOUND:
            raise Unsafe(f"a request with lease {lease_id} is answered {error}")
        self._history.require_expired(lease_id)
