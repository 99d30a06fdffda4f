"""Lets coroutine methods wait for a read index, a command, or long work that runs in steps.

Permissions can change during any wait, but the methods need not handle this: `wait` rechecks
permissions afterwards, and `retrying` proposes a command again if the change invalidated it.
"""

from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Final

from pyetcd.base.scheduler import Work
from pyetcd.protocol.messages import Message
from pyetcd.protocol.v3_errors import PERMISSION_REFUSED, V3Error, unavailable
from pyetcd.server.commands import DECLARED, Command
from pyetcd.server.current_users import update_users
from pyetcd.server.requests.waiters import Done, PermissionsChanged, Result
from pyetcd.v3.machine.permissions import any_user
from pyetcd.v3.methods import BY_REQUEST
from pyetcd.v3.services.coroutines import Resume, until, until_or_cancel
from pyetcd.v3.services.service import Service
from pyetcd.v3.transport.call import Call, charge_work

_END: Final = object()
# The bytes that `in_steps` charges to the client: enough for a page of keys and 1,000 results
STEPS_BYTES: Final = 200_000


class WaitingService(Service):
    """The base class of services whose methods are coroutines. All waits can raise V3Error."""

    async def catch_up(self, request: Message, call: Call) -> None:
        """Wait until this member has applied every acknowledged write, for a linearizable read."""

        async def confirmed() -> None:
            refused = await until(lambda resume: self.server.read_index(resume, call, request))
            if refused is not None:
                raise unavailable(refused)

        await self.wait(request, call, confirmed())

    async def confirm_caller(self, request: Message, call: Call) -> None:
        """Like `catch_up`, for an administrative call that must also work without a quorum."""
        updated = until(lambda resume: update_users(self.server, resume, call, request))
        if (refused := await self.wait(request, call, updated)) is not None:
            raise unavailable(refused)

    async def next_slice(self, request: Message, call: Call) -> None:
        """Wait for the client's next time slice, even if the connection is half-closed."""

        def work(resume: Resume) -> Work:
            resume()
            yield None

        await self.wait(request, call, until(lambda resume: self.scheduler.add(work(resume), call)))

    async def in_steps(self, request: Message, call: Call, steps: Iterable[object]) -> None:
        """Exhaust an iterator, serving other clients between its items.

        Charges the client STEPS_BYTES. If the iterator's results can need more memory than that,
        the caller must charge for them beforehand.
        """
        charge_work(call, STEPS_BYTES)
        readable = self.guard.readable(call)
        is_stopped = False

        def work(resume: Resume) -> Work:
            try:
                remaining = iter(steps)
                while not is_stopped and next(remaining, _END) is not _END:
                    yield None
            except V3Error as error:
                resume(error)
            else:
                resume(None)

        def start(resume: Resume) -> Callable[[], None]:
            self.scheduler.add(work(resume), call)
            return stop

        def stop() -> None:
            nonlocal is_stopped
            is_stopped = True

        finished = until_or_cancel(start, is_finite=True)
        if (error := await self.wait(request, call, finished)) is not None:
            raise error
        # An `any_user` method filters its results by the keys that the user could read at the
        # start, so fail if the user has since lost access to any of those keys.
        is_filtered = BY_REQUEST[type(request)].permission is any_user
        if is_filtered and not self.guard.readable(call).contain_all(readable):
            denial = V3Error(*PERMISSION_REFUSED)
            self.guard.record_denial(request, call, denial)
            raise denial

    async def apply(
        self, request: Message, call: Call, command: Command, growth: int = 0
    ) -> Result:
        """Propose a command, and return its result once this member has applied it.

        Raises V3Error if the command fails, for example because its check in `DECLARED` rejects it,
        the quota is exceeded or an alarm is active. See `MemberServer.propose` for `growth`.
        """
        if (check := DECLARED[type(command)].check) is not None:
            check(command)

        def propose(done: Done, last_sweep: int) -> None:
            self.server.propose(command, done, last_sweep, call, self.guard.user_of(call), growth)

        return await self.retrying(request, call, propose)

    async def retrying(
        self,
        request: Message,
        call: Call,
        propose: Callable[[Done, int], object],
        queue: Callable[[Resume], object] = lambda resume: resume(),
    ) -> Result:
        """Call `propose(done, last_sweep)` and await the result, retrying if permissions change.

        See `MemberServer.propose` for `done` and `last_sweep`. Before each retry, `queue` is passed
        a callback, which it must call when the retry may start.
        """
        last_sweep = 0

        def attempt(done: Done) -> None:
            propose(done, last_sweep)

        while isinstance(result := await until(attempt), PermissionsChanged):
            last_sweep = result.last_sweep
            await self.wait(request, call, until(queue))
        if isinstance(result, V3Error) and result.args == PERMISSION_REFUSED:
            self.guard.record_denial(request, call, result)
        return self.accepted(result)

    def accepted(self, result: Result) -> Result:
        """Return the result of a command, or raise the corresponding V3Error if it failed."""
        if (error := self.refusal(result)) is not None:
            raise error
        return result

    async def wait(self, request: Message, call: Call, event: Awaitable[Any]) -> Any:
        """Await `event`, recheck the client's permission, and return the result."""
        result = await event
        self.guard.check(request, call)
        return result
