"""As whom a client's requests run, and when it logs in, at a model of a member."""

import asyncio
import json
import ssl
from contextlib import suppress
from itertools import product
from unittest.mock import Mock

import pytest

from pyetcd.base.system import real_time
from pyetcd.client import ClientError, Refused, Unavailable
from pyetcd.client.endpoints import Endpoints, Ranked
from pyetcd.client.request import Answer
from pyetcd.client.transport import NEEDS_LEADER
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.namespace import Limited, Namespace
from pyetcd.ctl.local_ui.logins import Logins
from pyetcd.protocol import v3_errors
from pyetcd.protocol.messages import rpc
from pyetcd.protocol.messages.auth_service import AuthenticateRequest, AuthenticateResponse
from pyetcd.protocol.messages.maintenance import StatusRequest, StatusResponse
from pyetcd.v3.methods import METHODS

pytestmark = pytest.mark.asyncio

TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
STALE = "invalid auth token", "user name is empty", "revision of auth store is old"
DENIED = "permission denied"
ERRORS = (*STALE, DENIED, "request timed out")


def refusal(reason: str) -> Answer:
    return Answer(400, b"", code=3, reason=f"etcdserver: {reason}")


class Member(Endpoints):
    """Issues the tokens "1", "2" and so on, and records the token of every other request."""

    def __init__(self, username="ann", password="secret", tls=TLS) -> None:
        urls = Ranked(["localhost:1", "localhost:2"])
        super().__init__(urls, username=username, password=password, tls=tls)
        self.gateway = GatewayClient(self)
        self.logins = 0
        self.tokens, self.asked_urls = [], []
        # What the next logins and the next other requests get instead of a success
        self.login_faults, self.errors = [], []

    async def send(self, request):
        return await self.ask(self.preferred, request)

    async def ask(self, url, request):
        token = "" if request.is_anonymous else self.authorization
        self.asked_urls.append(url)
        self.request = request
        await asyncio.sleep(0)
        if not isinstance(request.message, AuthenticateRequest):
            self.tokens.append(token)
            if self.errors:
                return refusal(self.errors.pop(0))
            return Answer(200, b"", lines=Mock()) if request.streams else Answer(200, b"", code=0)
        assert (request.message.name, request.message.password) == self.credentials
        assert (token, request.secret) == ("", True)
        if self.login_faults:
            if isinstance(fault := self.login_faults.pop(0), Answer):
                return fault
            raise fault
        self.logins += 1
        return Answer(200, AuthenticateResponse(token=str(self.logins)).encode(), code=0)


def put(gateway, **options):
    return gateway.call(rpc.PutRequest(b"k"), rpc.PutResponse, **options)


def stream(gateway, **options):
    return gateway.open(rpc.WatchRequest(), rpc.WatchResponse, **options)


USES = [
    put,
    stream,
    lambda gateway: stream(gateway, is_watch=True),
    lambda gateway: put(gateway, endpoint="https://localhost:2"),
    lambda gateway: put(Limited(Namespace(gateway, "view/"), 60)),
]
LOGIN_FAULTS = refusal("authentication failed"), Unavailable(()), asyncio.CancelledError()


@pytest.mark.sampled
@pytest.mark.parametrize("failures", range(3))
async def test_user_with_a_password_never_runs_as_the_user_of_the_certificate(failures):
    for first, second, fault in product(USES, USES, LOGIN_FAULTS):
        member = Member()
        member.login_faults = [fault] * failures
        await asyncio.gather(first(member.gateway), second(member.gateway), return_exceptions=True)
        await first(member.gateway)
        assert [*map(bool, member.tokens)] == [True] * (3 - failures)


async def test_only_disabled_authentication_lets_a_request_continue_after_a_rejected_login():
    for code, reason in (row for row in vars(v3_errors).values() if isinstance(row, tuple)):
        member = Member()
        member.login_faults = [Answer(v3_errors.http_status(code), b"", code=code, reason=reason)]
        with suppress(Refused):
            await put(member.gateway)
        assert member.tokens == (
            [""] if reason.endswith("authentication is not enabled") else []
        ), reason


async def test_write_is_repeated_with_a_new_token_only_if_the_old_one_was_rejected():
    for _, reason in (row for row in vars(v3_errors).values() if isinstance(row, tuple)):
        member, error = Member(), reason.removeprefix("etcdserver: ")
        member.errors = [error]
        with suppress(Refused):
            await put(member.gateway)
        assert member.tokens == (["1", "2"] if error in STALE else ["1"]), reason


async def test_only_a_status_request_is_sent_before_the_first_login():
    for row in METHODS.values():
        request, member = row.method.request(), Member()
        if not isinstance(request, StatusRequest | AuthenticateRequest):
            await member.gateway.call(StatusRequest(), StatusResponse)
            await member.gateway.call(request, StatusResponse, target="/")
            assert member.tokens == ["", "1"], row.name


@pytest.mark.parametrize("token", ["", "old"])
async def test_request_is_repeated_once_and_only_if_a_login_may_help(token):
    for login, tls, error in product([("", ""), ("ann", ""), ("ann", "x")], [None, TLS], ERRORS):
        member = Member(*login, tls)
        member.authorization, member.errors = token, [error] * 3
        with pytest.raises(Refused, match=error):
            await put(member.gateway)
        name, password = login
        first = token or ("1" if password and tls else "")
        may_help = name and (error in STALE or (error == DENIED and not first and not tls))
        repeats = ["2" if first == "1" else "1"] if may_help else []
        assert member.tokens == [first, *repeats], (login, tls, error)


async def test_rejected_requests_share_one_login_at_the_member_that_responded():
    member = Member()
    member.authorization, member.errors = "old", [*STALE]
    await asyncio.gather(*(put(member.gateway, endpoint=member.urls[1]) for _ in STALE))
    assert (member.tokens, {*member.asked_urls}) == (["old"] * 3 + ["1"] * 3, {member.urls[1]})


async def test_failed_renewal_of_a_token_does_not_fall_back_to_the_certificate():
    for use, fault in product(USES, LOGIN_FAULTS):
        member = Member()
        await put(member.gateway)
        member.errors, member.login_faults = [STALE[0]], [fault]
        with suppress(ClientError, asyncio.CancelledError):
            await asyncio.gather(put(member.gateway), put(member.gateway))
        await use(member.gateway)
        assert all(member.tokens)


async def test_stream_gets_a_new_token_unless_it_is_a_watch_and_needs_a_leader_by_default():
    choices = [{}, {"is_watch": True}, {"needs_leader": False, "timeout_seconds": 9}]
    for password, options in product(["", "secret"], choices):
        member = Member(password=password)
        for gateway in (member.gateway, Namespace(member.gateway, "view/")):
            await stream(gateway, **options)
            headers = {} if "needs_leader" in options else NEEDS_LEADER
            assert dict(member.request.headers) == headers
            assert member.request.timeout_seconds == options.get("timeout_seconds", 0)
        tokens = ["1", "1" if "is_watch" in options else "2"]
        assert member.tokens == (tokens if password else ["", ""])


async def test_token_is_dropped_while_authentication_is_disabled():
    member = Member()
    await put(member.gateway)
    member.errors, member.login_faults = [STALE[0]], [refusal("authentication is not enabled")]
    await put(member.gateway)
    await put(member.gateway)
    member.errors = [DENIED]
    await put(member.gateway)
    assert member.tokens == ["1", "1", "", "", "", "2"]


async def test_client_without_credentials_keeps_the_token_that_it_was_given():
    member = Member("", "")
    member.authorization = "jwt"
    await member.gateway.log_in("jwt")
    await stream(member.gateway)
    assert member.tokens == ["jwt"]


async def test_local_ui_logs_in_only_with_a_password_and_renews_only_a_stale_token():
    for password, error in product(["", "secret"], ERRORS):
        logins = Logins(Member(password=password).gateway)
        token = await logins.token("")
        is_renewed = await logins.renew(token, f"etcdserver: {error}".encode())
        assert (bool(token), is_renewed) == (bool(password), bool(password) and error in STALE)
        assert await logins.token("") == ("2" if is_renewed else token)


async def test_local_ui_forwards_nothing_until_its_login_has_succeeded():
    member = Member()
    logins, member.login_faults = Logins(member.gateway), [*LOGIN_FAULTS]
    for _ in LOGIN_FAULTS:
        with pytest.raises((ClientError, asyncio.CancelledError)):
            await logins.token("")
    assert await asyncio.gather(logins.token(""), logins.token("")) == ["1", "1"]


async def test_local_ui_keeps_the_logins_of_its_pages_apart():
    logins, tokens = Logins(Member().gateway), ["root's", "bob's"]
    responses = [json.dumps({"header": {}, "token": token}).encode() for token in tokens]
    pages = [json.loads(logins.conceal(response)) for response in responses]
    assert all(page["header"] == {} and page["token"] not in tokens for page in pages)
    assert [await logins.token(page["token"]) for page in pages] == tokens
    assert [await logins.token("unknown"), await logins.token("")] == ["unknown", "1"]


WRONG_PASSWORD = "authentication failed, invalid user ID or password"


async def test_rejected_password_backs_off_until_it_is_accepted_again(monkeypatch):
    member, now = Member(), 0.0
    monkeypatch.setattr(real_time, "monotonic", lambda: now)
    for _ in range(2):
        member.login_faults = [refusal(WRONG_PASSWORD)] * 1000
        for _ in range(240):
            now += 0.5
            with pytest.raises(Refused, match=WRONG_PASSWORD):
                await Namespace(member.gateway, "view/").log_in(member.authorization)
        assert 18 <= 1000 - len(member.login_faults) <= 24
        member.login_faults, now = [], now + 10
        await member.gateway.log_in(member.authorization)
    assert member.logins == 2


@pytest.mark.parametrize(("reason", "count"), [(WRONG_PASSWORD, 5), ("no leader; try again", 20)])
async def test_few_rejections_and_other_failures_do_not_delay_a_login(reason, count, monkeypatch):
    member, now = Member(), 0.0
    monkeypatch.setattr(real_time, "monotonic", lambda: now)
    member.login_faults = [refusal(reason)] * count
    for _ in range(count):
        now += 1
        with pytest.raises(Refused):
            await put(member.gateway)
    await put(member.gateway)
