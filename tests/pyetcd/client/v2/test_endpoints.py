"""The choice of an endpoint, retries, and errors. A write must never be applied twice."""

from pathlib import Path

import pytest

from pyetcd.client.reasons import not_connected
from pyetcd.client.v2 import BadSetting, Client, NoEndpoints, Unavailable, tls_context
from tests.pyetcd.client.v2.fake_member import FakeMember, InOrder, event

pytestmark = pytest.mark.asyncio

# Nothing listens on port 1 of the loopback.
DOWN = "http://127.0.0.1:1"


def client_of(*urls: str, timeout_seconds: float = 5.0, **settings: str) -> Client:
    return Client(urls, timeout_seconds=timeout_seconds, rng=InOrder(), **settings)


async def test_write_skips_endpoint_that_refuses_connections() -> None:
    lines: list[str] = []
    async with (
        FakeMember() as member,
        Client([DOWN, member.url], rng=InOrder(), trace=lines.append) as client,
    ):
        member.tell(event())
        member.tell(event())
        await client.set("/a", "1")
        await client.get("/a")
        asked = [line.split()[5].partition("/v2")[0] for line in lines]
        assert asked == [DOWN, member.url, member.url]


async def test_error_names_every_endpoint_and_its_reason() -> None:
    async with client_of(DOWN, "http://localhost:1") as client:
        with pytest.raises(Unavailable) as caught:
            await client.get("/a")
    error = caught.value
    assert error.unreachable
    assert not error.maybe_done
    assert "error #0: dial tcp 127.0.0.1:1: connect: connection refused; error #1: " in str(error)
    assert "localhost:1" in str(error)


async def test_ipv6_address_is_bracketed_in_errors() -> None:
    """As in Go."""
    for error in (ConnectionRefusedError(), TimeoutError("late")):
        assert not_connected(error, ("::1", 1), "").startswith("dial tcp [::1]:1: ")


async def test_wrong_scheme_is_reported_with_the_right_one() -> None:
    async with FakeMember() as member:
        url, secure = member.url, member.url.replace("http:", "https:")
        async with client_of(member.url) as client:
            member.fail("close")
            with pytest.raises(Unavailable) as closed:
                await client.get("/a")
        async with client_of(secure) as client:
            with pytest.raises(Unavailable) as plain:
                await client.get("/a")
    assert closed.value.attempts[0].reason == (
        f"{url} closed the connection without a response; it has stopped, has too many"
        " connections, speaks TLS and needs"
        " https://, or is a proxy for HTTP/2 only"
    )
    assert plain.value.attempts[0].reason == f"{secure} does not speak TLS; use http://"


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("failure", ["close", "silent"])
async def test_read_without_response_is_retried_on_next_endpoint(failure: str) -> None:
    async with (
        FakeMember() as bad,
        FakeMember() as good,
        client_of(bad.url, good.url, timeout_seconds=1) as client,
    ):
        bad.fail(failure)
        good.tell(event(value="x"))
        assert (await client.get("/a")).node.value == "x"


@pytest.mark.sampled
@pytest.mark.every_build
@pytest.mark.parametrize("failure", ["silent", "close"])
async def test_write_without_response_is_not_retried(failure: str) -> None:
    async with FakeMember() as bad, FakeMember() as good:
        async with client_of(bad.url, good.url, timeout_seconds=1) as client:
            bad.fail(failure)
            with pytest.raises(Unavailable) as caught:
                await client.set("/a", "1")
        assert caught.value.maybe_done
        assert str(caught.value).endswith("; the write may have been applied")
        assert len(bad.asked) == 1
        assert good.asked == []


@pytest.mark.parametrize("method", ["set", "delete"])
async def test_write_on_reused_connection_is_not_retried(method: str) -> None:
    async with FakeMember() as member, client_of(member.url) as client:
        member.tell(event())
        await client.get("/a")
        member.fail("close")
        with pytest.raises(Unavailable):
            await (client.set("/a", "1") if method == "set" else client.delete("/a"))
        assert len(member.asked) == 2


async def test_read_is_retried_on_next_endpoint_after_5xx() -> None:
    async with (
        FakeMember() as bad,
        FakeMember() as good,
        client_of(bad.url, good.url) as client,
    ):
        bad.tell({"errorCode": 300}, status=500)
        good.tell(event(value="x"))
        assert (await client.get("/a")).node.value == "x"


@pytest.mark.parametrize(
    ("status", "reason"),
    [
        (400, "rpc not supported for learner"),
        (500, "member 1 does not serve clients yet: it is waiting for a leader election"),
        (429, "no space left on the disk of member 1"),
        (500, "no space left on the disk of member 1"),
        (503, "no leader"),
        (429, "too many requests"),
    ],
)
async def test_write_that_a_member_did_not_start_fails_over(status: int, reason: str) -> None:
    async with (
        FakeMember() as refusing,
        FakeMember() as other,
        client_of(refusing.url, other.url) as client,
    ):
        refusing.tell({"code": 9, "message": f"etcdserver: {reason}"}, status=status)
        other.tell(event(value="x"))
        assert (await client.set("/a", "x")).node.value == "x"
        other.tell(event(value="y"))
        await client.set("/a", "y")
        assert len(refusing.asked) == 1


async def test_successful_write_is_not_retried_if_its_value_looks_like_an_error() -> None:
    value = "etcdserver: no leader"
    async with FakeMember() as one, FakeMember() as two, client_of(one.url, two.url) as client:
        one.tell(event(value=value))
        assert (await client.set("/a", value)).node.value == value
        assert (len(one.asked), two.asked) == (1, [])


async def test_write_is_not_retried_after_5xx() -> None:
    async with (
        FakeMember() as bad,
        FakeMember() as good,
        client_of(bad.url, good.url) as client,
    ):
        bad.tell({"errorCode": 300}, status=500)
        with pytest.raises(Unavailable) as caught:
            await client.set("/a", "1")
        assert good.asked == []
        # The next request goes to the next endpoint.
        good.tell({"errorCode": 300, "cause": "etcdserver: request timed out"}, status=500)
        with pytest.raises(Unavailable, match="responded: etcdserver: request timed out"):
            await client.set("/a", "1")
    assert not caught.value.unreachable
    assert caught.value.attempts[0].reason.endswith("has no leader")
    assert len(bad.asked) == len(good.asked) == 1


async def test_redirect_keeps_method_and_body() -> None:
    async with FakeMember() as one, FakeMember() as two, client_of(one.url) as client:
        one.tell(status=307, Location=f"{two.url}/v2/keys/b")
        two.tell(event())
        await client.set("/a", "1")
        assert (two.asked[0].method, two.asked[0].target) == ("PUT", "/v2/keys/b")
        assert two.asked[0].body == "value=1"


async def test_redirect_to_other_server_gets_no_password() -> None:
    async with FakeMember() as one, FakeMember() as two:
        async with client_of(one.url, username="root", password="hush") as client:
            one.tell(status=307, Location=f"{two.url}/v2/keys/a")
            two.tell(event())
            await client.get("/a")
        assert one.asked[0].headers["Authorization"] == "Basic cm9vdDpodXNo"
        assert "Authorization" not in two.asked[0].headers


async def test_new_password_does_not_follow_a_redirect_to_another_server() -> None:
    async with FakeMember() as one, FakeMember() as two, client_of(one.url) as client:
        one.tell(status=307, Location=f"{two.url}/v2/auth/users/a")
        with pytest.raises(Unavailable, match="refused to send a password"):
            await client.auth.add_user("a", "hush")
        assert not two.asked


async def test_new_password_follows_a_redirect_to_an_endpoint() -> None:
    async with FakeMember() as member, client_of(member.url) as client:
        member.tell(status=307, Location="/moved")
        member.tell({"user": "a"}, status=201)
        await client.auth.add_user("a", "hush")
        assert "hush" in member.asked[1].body


@pytest.mark.parametrize("location", ["", "ftp://h/"])
async def test_redirect_without_usable_location_is_reported(location: str) -> None:
    async with FakeMember() as member, client_of(member.url) as client:
        member.tell(status=301, **({"Location": location} if location else {}))
        with pytest.raises(Unavailable) as caught:
            await client.get("/a")
    assert "Location header" in caught.value.attempts[0].reason


async def test_redirect_loop_stops_after_ten_redirects() -> None:
    async with FakeMember() as member, client_of(member.url) as client:
        for _ in range(20):
            member.tell(status=301, Location="/v2/keys/a")
        with pytest.raises(Unavailable) as caught:
            await client.get("/a")
    assert "too many redirects" in caught.value.attempts[0].reason
    assert len(member.asked) == 11


async def test_password_in_endpoint_is_sent_but_not_shown() -> None:
    async with FakeMember() as member:
        async with client_of(member.url.replace("//", "//root:h%40sh@")) as client:
            member.tell(event())
            await client.get("/a")
            assert client.endpoints == (member.url,)
        assert member.asked[0].headers["Authorization"] == "Basic cm9vdDpoQHNo"


async def test_endpoint_gets_the_default_scheme_and_port() -> None:
    given = ["localhost", "h:1", "http://h:2/", " https://h:3/x/ ", "http://h"]
    assert client_of(*given).endpoints == (
        *("http://localhost:2379", "http://h:1", "http://h:2", "https://h:3/x", "http://h"),
    )
    assert Client("localhost").endpoints == ("http://localhost:2379",)


async def test_space_separated_endpoints_get_a_helpful_error() -> None:
    with pytest.raises(BadSetting, match="separate endpoints with commas"):
        Client("h:1 h:2")


@pytest.mark.parametrize("text", ["", "ftp://h:1", "http://", "http://h:x", "http://[::1"])
async def test_invalid_endpoint_is_refused(text: str) -> None:
    with pytest.raises(BadSetting):
        Client([text])


async def test_endpoints_can_be_a_comma_separated_string() -> None:
    async with Client("http://a:1, b,") as client:
        assert sorted(client.endpoints) == ["http://a:1", "http://b:2379"]


async def test_client_without_endpoints_is_refused() -> None:
    with pytest.raises(NoEndpoints):
        Client([])


async def test_timeout_names_the_endpoint() -> None:
    async with FakeMember() as member, client_of(member.url, timeout_seconds=0.02) as client:
        member.fail("silent")
        with pytest.raises(Unavailable) as caught:
            await client.get("/a")
        reason = caught.value.attempts[0].reason
        assert reason == f"client: endpoint {member.url} exceeded header timeout"


async def test_unknown_host_is_reported() -> None:
    async with client_of("http://no.such.host.invalid:1") as client:
        with pytest.raises(Unavailable) as caught:
            await client.get("/a")
    assert "no.such.host.invalid" in caught.value.attempts[0].reason
    assert caught.value.attempts[0].unsent


async def test_unusable_tls_file_is_reported(tmp_path: Path) -> None:
    wrong = tmp_path / "wrong.pem"
    wrong.write_text("no certificate")
    with pytest.raises(BadSetting, match=r"gone\.pem"):
        tls_context(ca_file=str(tmp_path / "gone.pem"))
    with pytest.raises(BadSetting, match=r"wrong\.pem"):
        tls_context(ca_file=str(wrong))
    with pytest.raises(BadSetting, match=r"wrong\.pem"):
        tls_context(cert_file=str(wrong), key_file=str(wrong))
    with pytest.raises(BadSetting, match="must both be present"):
        tls_context(cert_file=str(wrong))
