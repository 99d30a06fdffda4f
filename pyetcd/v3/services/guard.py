"""Authenticates v3 requests and checks their permissions.

A member's view of users, roles and tokens may be stale, so before rejecting a request, the member
applies all acknowledged changes and checks again.
"""

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple, Protocol

from pyetcd.audit.log import Sender
from pyetcd.base.scheduler import Work
from pyetcd.base.step_size import StepSize
from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.rpc import RangeRequest
from pyetcd.protocol.v2_errors import EtcdError
from pyetcd.protocol.v3_errors import (
    INVALID_TOKEN,
    OLD_AUTH_REVISION,
    PERMISSION_REFUSED,
    USER_NAME_EMPTY,
    V3Error,
    unavailable,
)
from pyetcd.server.server import MemberServer
from pyetcd.v3.machine.permissions import ALL_KEYS, CLUSTER_RULES, KeyRanges, Rule
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.methods import BY_REQUEST
from pyetcd.v3.row import Touches, Unchecked
from pyetcd.v3.services.tokens import Identity, Tokens
from pyetcd.v3.transport.call import Call, UnaryMethod

# The number of streams whose tokens are renewed per step
STREAMS_PER_STEP: Final[StepSize] = 100
# The key that `etcdctl endpoint health` reads. It counts "permission denied" as healthy.
_HEALTH_KEY: Final = b"health"


class Login(NamedTuple):
    """The user who opened a stream, saved because streams can outlive tokens and passwords."""

    user: str
    # The auth revision at which the token was valid, or None for a client certificate
    revision: int | None
    password_hash: str | None
    # Whether auth was disabled, in which case clients that have a password send no token
    predates_auth: bool = False

    def is_stale(self, error: V3Error) -> bool:
        """Return whether the client may get past `error` by logging in again."""
        return self.predates_auth or error.args in (INVALID_TOKEN, OLD_AUTH_REVISION)


class Auditor(Protocol):
    """Records events in the audit log; see `audit.py`."""

    def sender_of(self, call: Call) -> Sender: ...

    def on_denied(self, request: Message, call: Call, sender: Sender, error: V3Error) -> None: ...

    def on_watch(self, request: Message, call: Call, user: str) -> None: ...


class Guard:
    def __init__(
        self, server: MemberServer, state: V3State, tokens: Tokens, token_seconds: int
    ) -> None:
        """Create a guard. `token_seconds` is how long an unused token stays valid."""
        self.state = state
        self.auth = state.auth
        self._server = server
        self._tokens = tokens
        self._renewal_seconds = max(1, token_seconds // 3)
        self._streams: set[Call] = set()
        self._is_scheduled = False
        # None while the audit log is off
        self.auditor: Auditor | None = None

    def guarded(self, method: UnaryMethod) -> UnaryMethod:
        """Wrap a method so that it fails if the sender lacks permission."""

        def guarded(request: Message, call: Call) -> None:
            self.admit(request, call, method, call.fail)

        return guarded

    def admit[R: Message](
        self,
        request: R,
        call: Call,
        method: Callable[[R, Call], None],
        fail: Callable[[V3Error], None],
        login: Login | None = None,
    ) -> None:
        """Call `method(request, call)` if the sender has permission.

        Otherwise, catch up and check again. If the request is still rejected, call `fail`. Pass a
        stream's saved `login` to check that instead of the call's credentials.
        """
        try:
            self._check(request, call, login)
        except V3Error:
            # Identify the sender now, because it may disconnect during the wait.
            sender = None if self.auditor is None else self.auditor.sender_of(call)
            again = partial(self.admit_now, request, call, method, fail, sender=sender, login=login)
            # Pass an empty request, or anyone could write to the log of slow requests.
            self._server.read_index(again, call, type(request)())
        else:
            method(request, call)

    def admit_now[R: Message](
        self,
        request: R,
        call: Call,
        method: Callable[[R, Call], None],
        fail: Callable[[V3Error], None],
        unconfirmed: EtcdError | None = None,
        sender: Sender | None = None,
        login: Login | None = None,
    ) -> None:
        """Like `admit`, but check only once, because the caller has just caught up.

        If catching up failed, pass the read index error as `unconfirmed`. The call then fails with
        UNAVAILABLE, so that the client retries on another member.
        """
        if unconfirmed is not None:
            fail(unavailable(unconfirmed))
            return
        try:
            self.check(request, call, sender, login)
            method(request, call)
        except V3Error as error:
            fail(error)

    def check(
        self, request: Message, call: Call, sender: Sender | None = None, login: Login | None = None
    ) -> None:
        """Record a denial and raise V3Error if the sender lacks permission for the request."""
        try:
            self._check(request, call, login)
        except V3Error as error:
            self.record_denial(request, call, error, "" if login is None else login.user, sender)
            raise

    def permits(self, request: Message, call: Call) -> bool:
        try:
            self._check(request, call)
        except V3Error:
            return False
        return True

    def record_denial(
        self,
        request: Message,
        call: Call,
        error: V3Error,
        user: str = "",
        sender: Sender | None = None,
    ) -> None:
        """Tell the audit log of a denial. Pass `user` for a stream, whose token may be gone."""
        if self.auditor is not None:
            sender = sender or self.auditor.sender_of(call)
            self.auditor.on_denied(request, call, sender._replace(user=user or sender.user), error)

    def _check(self, request: Message, call: Call, login: Login | None = None) -> None:
        auth = self.auth
        if login is not None:
            self.check_login(request, login)
        elif auth.enabled:
            row = BY_REQUEST[type(request)]
            rule = row.permission
            if isinstance(rule, Unchecked):
                return
            user, revision = self._identify(call)
            if row.touches is not Touches.NEITHER and not auth.accepts_token_of(user, revision):
                raise V3Error(*OLD_AUTH_REVISION)
            if user in auth.users or token_of(call) or not (user or call.has_certificate):
                self._check_user(user, rule, request)
            else:
                self._check_certificate(user, rule, request)

    def _check_certificate(self, name: str, rule: Rule, request: Message) -> None:
        """Check a request whose only credential is a certificate that names no user."""
        if rule in CLUSTER_RULES and rule(
            self.auth.access_of(name), request, self.state.store.leases
        ):
            return
        # Without a name, only a probe is denied, because "user name is empty" is what tells a
        # client to log in with its password.
        is_probe = isinstance(request, RangeRequest) and request.key == _HEALTH_KEY
        raise V3Error(*(PERMISSION_REFUSED if name or is_probe else USER_NAME_EMPTY))

    def _check_user(self, user: str, rule: Rule, request: Message) -> None:
        # Certificates and signed tokens outlive their users, and some rules admit every user.
        if user not in self.auth.users:
            raise V3Error(*(PERMISSION_REFUSED if user else USER_NAME_EMPTY))
        self.auth.access_of(user).check(rule, request, self.state.store.leases)

    def login_of(self, call: Call) -> Login:
        """Return the login behind an admitted request, so that `check_login` can recheck it."""
        if self.auth.enabled and token_of(call):
            user, revision = self._identify(call)
            return Login(user, revision, self.auth.password_hash(user))
        # Fall back to the certificate, which also covers streams opened before auth was enabled.
        return Login(call.common_name, None, None, not self.auth.enabled)

    def check_login(self, request: Message, login: Login) -> None:
        """Raise V3Error if a stream's user has lost permission or changed their password."""
        auth = self.auth
        if auth.enabled:
            user, revision, password_hash, _ = login
            rule = BY_REQUEST[type(request)].permission
            assert not isinstance(rule, Unchecked), f"{type(request).__name__} has no rule"
            self._check_user(user, rule, request)
            if revision is not None and not auth.accepts_token_of(user, revision):
                # `accepts_token_of` also rejects a login if a snapshot was restored or the same
                # password was set again. Hashes are salted, so an equal hash rules out a change.
                if not password_hash or password_hash != auth.password_hash(user):
                    raise V3Error(*INVALID_TOKEN)

    def user_of(self, call: Call) -> str:
        """Return the sender of an admitted request, or "" while auth is disabled."""
        return self._identify(call).user if self.auth.enabled else ""

    def sender_of(self, call: Call) -> str:
        """Return the user name to display for a call, or "" if unknown. Does not renew tokens."""
        return self.owner_of(token_of(call), call.common_name)

    def owner_of(self, token: str, common_name: str) -> str:
        """Like `sender_of`, for the credentials of any request."""
        if token and self.auth.enabled:
            return self._tokens.owner(token.removeprefix("Bearer "))
        return common_name

    def is_root(self, token: str, common_name: str) -> bool:
        """Return whether auth is enabled, and these are valid credentials with the root role."""
        try:
            user, revision = self._identity_of(token, common_name)
        except V3Error:
            return False
        auth = self.auth
        is_valid = auth.enabled and auth.accepts_token_of(user, revision)
        return is_valid and auth.access_of(user).is_root

    def writable(self, call: Call) -> KeyRanges:
        return self.auth.writable(self.user_of(call))

    def readable(self, call: Call) -> KeyRanges:
        access = self.auth.access_of(self.user_of(call)) if self.auth.enabled else None
        return ALL_KEYS if access is None or access.is_root else access.readable

    def _identify(self, call: Call) -> Identity:
        token = token_of(call)
        # Looking up the certificate's name takes time, so skip it if there is a token.
        identity = self._identity_of(token, "" if token else call.common_name)
        if token and self._tokens.expire_unused:
            # Keep renewing the token, because many clients cannot log in again if it expires.
            name = token.removeprefix("Bearer ")
            call.remind(name, identity.user, self._renewal_seconds, self._renew)
        return identity

    def _identity_of(self, token: str, common_name: str) -> Identity:
        if token:
            return self._tokens.identify(token.removeprefix("Bearer "))
        return Identity(common_name, self.auth.revision)

    # ----------------------------------------------------------------- connections and streams

    def _renew(self, token: str) -> None:
        # Use the scheduler, as thousands of renewals can be due in one event-loop iteration.
        self._server.scheduler.call(self._renew_now, token, None)

    def _renew_now(self, token: str) -> None:
        try:
            self._tokens.identify(token)
        except V3Error:
            pass  # The token was already invalid.

    def add_stream(self, call: Call) -> None:
        """Keep a stream's token valid, because the client needs the token for other requests."""
        if self.auth.enabled and self._tokens.expire_unused:
            self._streams.add(call)
            self._schedule()

    def remove_stream(self, call: Call) -> None:
        self._streams.discard(call)

    def _schedule(self) -> None:
        if self._streams and not self._is_scheduled:
            self._is_scheduled = True
            self._server.call_later(self._renewal_seconds, self._renew_tokens)

    def _renew_tokens(self) -> None:
        self._is_scheduled = False
        self._server.scheduler.add(self._renew_all([*self._streams]))
        self._schedule()

    def _renew_all(self, streams: list[Call]) -> Work:
        for count, call in enumerate(streams, start=1):
            try:
                self._identify(call)
            except V3Error:
                pass  # The token was already invalid.
            if count % STREAMS_PER_STEP == 0:
                yield None


def token_of(call: Call) -> str:
    """Return a call's token under either of its names, or "" if it has none."""
    return call.metadata("token") or call.metadata("authorization")
