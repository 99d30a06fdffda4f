"""A caller of the gRPC Lock and Election services that times out, retries and gives up."""

import asyncio
from functools import partial
from typing import Any, Final

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.election import CampaignRequest, LeaderKey, ResignRequest
from pyetcd.protocol.messages.lease import LeaseGrantRequest, LeaseRevokeRequest
from pyetcd.protocol.messages.lock import LockRequest, UnlockRequest
from pyetcd.protocol.v3_errors import LEASE_NOT_FOUND, V3Error
from raft.sim import Stuck, Unsafe
from scripts.sim.coordination.calls import GrpcCall
from scripts.sim.coordination.checks import Checks
from scripts.sim.coordination.exclusion import NAMES, Hold, Mode
from scripts.sim.coordination.machine import ClientMachine
from scripts.sim.coordination.record import Entry

# The shortest deadlines pass before a write can commit.
_DEADLINES: Final = (0.004, 0.008, 0.015, 0.03, 0.2, 0.5, 1.0, 1.0, 3.0)
# Leases are never renewed, so they either expire soon or outlast the run.
_TTLS: Final = (4, 1000, 1000, 1000)
# How long a usable member may take to withdraw a key. This allows for one proposal that times out.
_WITHDRAWAL_SECONDS: Final = 12.0
# The same for a member that has been usable ever since the call entered the queue
_PROMPT_SECONDS: Final = 1.0
# How long a call that has found its key may take to become responsible for it
_CLAIM_SECONDS: Final = 0.1


class ServiceCaller:
    """Contends for one lock per lease, and checks that its abandoned calls block nobody."""

    def __init__(self, machine: ClientMachine, checks: Checks) -> None:
        self._machine = machine
        self._random = machine.random
        self._checks = checks
        self._record = checks.record
        self._calls: dict[str, GrpcCall] = {}
        # The entries after which their calls stayed open on a usable member for `_CLAIM_SECONDS`
        self._ample_entries: set[Entry] = set()
        self._member_id = 1
        self._name = b""
        self._lease = 0
        self._is_lease_gone = False
        self._campaigns = False
        # The lock that this caller believes it holds
        self._hold: Hold | None = None
        machine.start("calling the services", self._run())

    @property
    def _key(self) -> bytes:
        return b"%b/%x" % (self._name, self._lease)

    async def _run(self) -> None:
        while not self._machine.is_stopping:
            grant = LeaseGrantRequest(self._random.choice(_TTLS))
            self._lease = (await self._insist("Lease.LeaseGrant", grant)).ID
            self._is_lease_gone = False
            self._name = self._random.choice(NAMES).encode()
            self._campaigns = self._random.random() < 0.4
            await self._use_lease()
            await self._insist("Lease.LeaseRevoke", LeaseRevokeRequest(self._lease))

    async def _use_lease(self) -> None:
        """Contend until it is time for a new lease."""
        persistence = self._random.choice((0.6, 0.95))
        while not (self._machine.is_stopping or self._is_lease_gone):
            await self._acquire()
            if self._hold is not None:
                await self._work_and_release()
            elif self._random.random() < (0.2 if self._has_survived_a_crash() else persistence):
                self._machine.world.count("service calls retried")
                await self._machine.rest(0, 0, 0.02)
                continue
            elif self._random.random() < 0.2:
                return
            await self._machine.rest(0.1, 0.5)
            await self._await_withdrawal()
        await self._await_withdrawal()

    async def _acquire(self) -> None:
        name, lease, key = self._name, self._lease, self._key
        if self._campaigns:
            response = await self._call("Election.Campaign", CampaignRequest(name, lease, b"me"))
        else:
            response = await self._call("Lock.Lock", LockRequest(name, lease))
        if isinstance(response, V3Error):
            self._note_ample_entries()
            self._is_lease_gone |= response.message == LEASE_NOT_FOUND[1]
            return
        if self._campaigns:
            token = response.leader.rev
        elif kv := self._record.contents[response.header.revision].get(key):
            token = kv.create_revision
        else:
            raise Unsafe(f"{self._machine.name} has won with {key.decode()}, which does not exist")
        hold: Hold = Hold(
            self._machine.name, Mode.EXCLUSIVE, key, token, lambda: self._hold is hold
        )
        self._hold = hold
        self._checks.exclusion.add(hold)

    def _has_survived_a_crash(self) -> bool:
        """Return whether a retry has reached a key whose creator's member has crashed.

        That is rare, so the caller usually takes the chance to test giving up in this state.
        """
        if (kv := self._record.current.get(self._key)) is None:
            return False
        created_at = self._record.times[kv.create_revision]
        entries = self._record.entries[self._key]
        first, *retries = (entry for entry in entries if entry.time >= created_at)
        member = self._calls[first.call].member
        has_crashed = member is not None and member.process.ended
        return has_crashed and not self._ample_entries.isdisjoint(retries)

    def _note_ample_entries(self) -> None:
        """Examine the entries of the call that has just failed."""
        name = next(reversed(self._calls))
        for entry in self._record.entries[self._key]:
            seconds = self._machine.availability.seconds_of(self._member_id, entry.time)
            if entry.call == name and seconds > _CLAIM_SECONDS:
                self._ample_entries.add(entry)

    async def _work_and_release(self) -> None:
        await self._machine.rest(0.05, 0.3, 2.0)
        if self._random.random() < 0.3:
            self._machine.world.count("service calls repeated by the holder")
            await self._acquire()
            await self._machine.rest(0.2)
        assert self._hold is not None, "the lock is not held"
        self._checks.exclusion.check_kept(self._hold)
        leader = LeaderKey(self._name, self._key, self._hold.token, self._lease)
        self._hold = None
        if self._campaigns:
            await self._insist("Election.Resign", ResignRequest(leader))
        else:
            await self._insist("Lock.Unlock", UnlockRequest(self._key))

    async def _await_withdrawal(self) -> None:
        """Wait until this lease has no key, and remove the key only if the server cannot."""
        machine, gave_up_at = self._machine, self._machine.time()
        while self._key in self._record.current:
            entry = next(filter(self._is_binding, reversed(self._record.entries[self._key])))
            call = self._calls[entry.call]
            assert call.member is not None, f"{call.name} was never sent"
            process = call.member.process
            # Only a successful response contains the key.
            may_have_won = entry.was_first or self._key in call.output
            if may_have_won or process.ended or call.name in self._record.in_doubt:
                machine.world.count("service keys removed by their caller")
                await self._insist("Lock.Unlock", UnlockRequest(self._key))
                continue
            availability, member_id = machine.availability, process.server_id
            is_prompt = availability.is_uninterrupted(member_id, entry.time)
            limit = _PROMPT_SECONDS if is_prompt else _WITHDRAWAL_SECONDS
            if availability.seconds_of(member_id, max(gave_up_at, entry.time)) > limit:
                raise Stuck(
                    f"{self._key.decode()} is still queued, although {call.name} was abandoned and"
                    f" its member was usable for {limit:g} s"
                )
            await asyncio.sleep(0.1)

    def _is_binding(self, entry: Entry) -> bool:
        """Return whether a call became responsible for the key, or had ample time to."""
        return entry.has_put or entry in self._ample_entries

    async def _insist(self, method: str, request: Message) -> Any:
        """Repeat a call until it succeeds or its lease is gone."""
        while True:
            response = await self._call(method, request)
            if not isinstance(response, V3Error) or response.message == LEASE_NOT_FOUND[1]:
                return response
            await self._machine.rest(0, 0.05, 0.3)

    async def _call(self, method: str, request: Message) -> Any:
        machine = self._machine
        if self._random.random() < 0.6:
            self._member_id = self._random.choice(sorted(machine.members))
        seconds = self._random.choice(_DEADLINES)
        name = f"{method} call {len(self._calls) + 1} of {machine.name}"
        call = self._calls[name] = GrpcCall(machine, name, method)
        machine.world.trace(f"{name} goes to {self._member_id:x} for {seconds} s")
        response = await call.run(self._member_id, request, seconds)
        machine.world.clock.after(call.delay_us + 1, partial(self._note_abandoned, call))
        is_failure = isinstance(response, V3Error)
        machine.world.trace(f"{name}: {response.message if is_failure else 'OK'}")
        machine.world.count(f"{method} calls {'failed' if is_failure else 'succeeded'}")
        return response

    def _note_abandoned(self, call: GrpcCall) -> None:
        """Record that the end of a call has reached its member, unless the network withholds it."""
        if not call.is_held:
            self._record.abandoned_at[call.name] = self._machine.time()
