"""Credentials reach only the cluster that they were given for."""

import pytest

from tests.pyetcd.client.v2.fake_member import FakeMember
from tests.pyetcd.ctl.commands import Ctl

pytestmark = pytest.mark.asyncio

LOGIN_NEEDED = {"code": 3, "message": "etcdserver: user name is empty"}
CREDENTIALS = ["--user=root:hush", "--auth-jwt-token=hush"]


@pytest.fixture
def ctl(server: FakeMember, capsys: pytest.CaptureFixture[str]) -> Ctl:
    return Ctl(capsys, server.url)


def has_secret(member: FakeMember) -> bool:
    return any("hush" in f"{asked.body} {asked.headers}" for asked in member.asked)


@pytest.mark.parametrize("credentials", CREDENTIALS)
async def test_mirror_sends_no_source_credentials_to_the_destination(
    server: FakeMember, ctl: Ctl, credentials: str
) -> None:
    header = {"header": {"cluster_id": "1", "revision": "1"}}
    for method in ("kv/range", "kv/txn", "maintenance/status"):
        server.always("POST", f"/v3/{method}", header)
    async with FakeMember() as other:
        other.tell(LOGIN_NEEDED, status=400)
        assert "check --dest-user" in (await ctl(credentials, "mirror", "--once", other.url)).err
        assert not has_secret(other)


async def test_mirror_withholds_the_token_if_only_some_endpoints_belong_to_the_source(
    server: FakeMember, capsys: pytest.CaptureFixture[str]
) -> None:
    server.always("POST", "/v3/kv/range", {"header": {"cluster_id": "1", "revision": "1"}})
    async with FakeMember() as other:
        # The shared endpoint is down, so that the request always reaches the other one.
        async with FakeMember() as stopped:
            shared = stopped.url
        other.tell(LOGIN_NEEDED, status=400)
        ctl = Ctl(capsys, f"{server.url},{shared}")
        await ctl("--auth-jwt-token=hush", "mirror", "--once", f"{shared},{other.url}")
        assert other.asked
        assert not has_secret(other)


@pytest.mark.parametrize(
    ("login", "token"),
    [([], "source"), (["--dest-auth-jwt-token=own"], "own"), (["--dest-user=ann:pw"], None)],
)
async def test_mirror_within_a_cluster_shares_the_token_unless_the_destination_has_a_login(
    server: FakeMember, ctl: Ctl, login: list[str], token: str | None
) -> None:
    server.always("POST", "/v3/kv/range", {"header": {"cluster_id": "1", "revision": "1"}})
    flags = ["--once", "--prefix=a/", "--dest-prefix=b/", *login]
    await ctl("--auth-jwt-token=source", "mirror", *flags, server.url)
    assert {asked.headers.get("Authorization") for asked in server.asked} == {"source", token}


async def test_lookup_in_the_v2_api_does_not_send_the_v3_token(
    server: FakeMember, ctl: Ctl
) -> None:
    server.always("POST", "/v3/kv/range", {"header": {"revision": "1"}})
    await ctl("--auth-jwt-token=hush", "get", "a")
    assert server.targets[-1] == "GET /v2/keys/a"
    assert "Authorization" not in server.asked[-1].headers


@pytest.mark.parametrize("command", ["--user=root:hush get a", "user add a:hush"])
async def test_password_does_not_follow_a_redirect_to_another_server(
    server: FakeMember, ctl: Ctl, command: str
) -> None:
    server.always("POST", "/v3/kv/range", LOGIN_NEEDED, status=400)
    async with FakeMember() as other:
        server.tell(status=307, Location=f"{other.url}/v3/auth")
        assert "refused to send a password" in (await ctl(*command.split())).err
        assert not other.asked


@pytest.mark.parametrize("credentials", CREDENTIALS)
@pytest.mark.parametrize(
    ("members", "is_trusted"),
    [([{"id": 8}, {"id": 7}], True), ([], True), (b"404 from etcd", True), ([{"id": 8}], False)],
)
async def test_advertised_url_gets_credentials_unless_another_cluster_responds(
    server: FakeMember, ctl: Ctl, credentials: str, members: object, is_trusted: bool
) -> None:
    async with FakeMember() as other:
        server.tell({"members": [{"ID": "7", "clientURLs": [other.url]}]})
        other.always("GET", "/members", members)
        other.always("POST", "/v3/maintenance/status", LOGIN_NEEDED, status=400)
        outcome = await ctl(credentials, "endpoint", "status", "--cluster")
        assert has_secret(other) == is_trusted
        assert ("leads to a different cluster" in outcome.err) != is_trusted


async def test_health_queries_advertised_urls_anonymously(server: FakeMember, ctl: Ctl) -> None:
    async with FakeMember() as other:
        server.always("GET", "/members", [{"id": 7, "clientURLs": [other.url]}])
        await ctl("--auth-jwt-token=hush", "health")
        assert other.asked
        assert not has_secret(other)
