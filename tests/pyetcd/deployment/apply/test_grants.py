"""`pyetcd init client --prefix` and `pyetcd apply` create a user and its role, once."""

import pytest

from pyetcd.client import Client
from pyetcd.deployment import InitError
from pyetcd.deployment.apply import grants
from pyetcd.deployment.apply.cluster import Cluster
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.testing import Server
from pyetcd.testing.gateway import call
from tests.pyetcd.deployment.apply.lab import Lab
from tests.pyetcd.deployment.clusters import ADMIN, CLUSTER, create, init, refusal

pytestmark = pytest.mark.slow

PENDING = ADMIN / "pending-grants.json"


@pytest.fixture
def etcd(etcd_factory, empty_directory: None) -> Server:
    create()
    return etcd_factory()


def make_grants(etcd: Server) -> None:
    grants.make(ClusterFolder(CLUSTER), Cluster(lambda _: b"", etcd.endpoints), print)


def permissions(client: Client, user: str) -> list[tuple[str, str, str]]:
    found = [permission for role in client.user_get(user) for permission in client.role_get(role)]
    return [(permission.access, permission.key, permission.range_end) for permission in found]


def test_user_gets_its_prefixes_and_no_password(etcd: Server) -> None:
    init("client", "web", "--prefix", "/wëb/", "--prefix=shared/")
    make_grants(etcd)
    expected = [("readwrite", "/wëb/", "/wëb0"), ("readwrite", "shared/", "shared0")]
    assert permissions(etcd.client, "web") == expected
    assert etcd.client.user_list() == ("web",)
    etcd.client.user_add("root", "secret")
    etcd.client.user_grant_role("root", "root")
    etcd.client.auth_enable()
    with pytest.raises(OSError, match="authentication failed"):
        call(etcd.url, "auth/authenticate", name="web", password="")


def test_settings_can_be_read_and_reported_on_but_not_written(etcd: Server) -> None:
    init("client", "web", "--settings", "web/config/", "--prefix", "web/data/")
    assert grants.describe(ClusterFolder(CLUSTER)).endswith(
        "can read and write the keys that start with web/config.workers/ or web/data/, and read"
        " the keys that start with web/config/"
    )
    make_grants(etcd)
    assert {permission[:2] for permission in permissions(etcd.client, "web")} == {
        ("read", "web/config/"),
        ("readwrite", "web/config.workers/"),
        ("readwrite", "web/data/"),
    }


def test_later_run_does_not_bring_back_a_deleted_user(etcd: Server) -> None:
    init("client", "web", "--prefix", "web/")
    make_grants(etcd)
    assert not PENDING.exists()
    etcd.client.user_delete("web")
    make_grants(etcd)
    assert etcd.client.user_list() == ()


@pytest.mark.parametrize("has_holder", [False, True])
def test_role_with_another_purpose_is_not_used(etcd: Server, has_holder: bool) -> None:
    etcd.client.role_add("ops")
    if has_holder:
        etcd.client.user_add("ann", None)
        etcd.client.user_grant_role("ann", "ops")
    else:
        etcd.client.role_grant_permission("ops", "read", "secrets/", prefix=True)
    before = etcd.client.role_get("ops")
    for user in ("ops", "web"):
        init("client", user, "--prefix", f"{user}/")
    with pytest.raises(InitError, match="the role ops already serves another purpose"):
        make_grants(etcd)
    assert etcd.client.role_get("ops") == before
    assert {*etcd.client.user_list()} - {"ann"} == {"web"}
    etcd.client.role_delete("ops")
    make_grants(etcd)
    assert permissions(etcd.client, "ops") == [("readwrite", "ops/", "ops0")]


def test_revocation_cancels_a_grant(etcd: Server) -> None:
    init("client", "web", "--prefix", "web/")
    init("revoke", "web")
    make_grants(etcd)
    init("client", "web")
    make_grants(etcd)
    assert etcd.client.user_list() == ()


@pytest.mark.usefixtures("empty_directory")
def test_mistakes_are_refused_or_pointed_out() -> None:
    create()
    assert "invalid prefix ''" in refusal("client", "web", "--prefix=")
    assert "expected a folder" in refusal("client", "web", "--settings=web/config")
    assert "applies only to" in refusal("renew", "--settings=web/")
    assert "also lets ops change" in init("client", "ops", "--settings=a/b/", "--prefix=a/")
    assert "also lets" not in init("client", "api", "--settings=a/b/", "--prefix=a/c/")
    assert "without a wildcard" in refusal("client", "web", "--prefix=web/*")
    assert "root has access to all keys" in refusal("client", "root", "--prefix=web/")
    assert "only to pyetcd init client" in refusal("proxy", "web", "--prefix=web/")
    assert "also covers keys such as web2/" in init("client", "web", "--prefix=web")
    PENDING.write_text('{"web": "web/"}')
    assert f"{PENDING} is damaged" in refusal("client", "other")


def test_grant_is_part_of_the_plan_and_needs_consent(lab: Lab) -> None:
    lab.deploy()
    lab.init("client web --prefix web/")
    assert "The user web gets the role web" in lab.apply("--dry-run").output
    assert "pass --yes" in lab.run().output
    assert PENDING.exists()


def test_grant_is_part_of_the_plan_that_finishes_a_rotation(lab: Lab) -> None:
    lab.deploy(1)
    lab.init("rotate")
    lab.apply()
    lab.init("client web --prefix web/")
    assert "The user web gets the role web" in lab.apply("--finish-rotation --dry-run").output


@pytest.mark.usefixtures("empty_directory")
def test_commands_replace_apply_only_for_members_that_may_not_be_installed() -> None:
    init("a=127.0.0.1")
    output = init("client", "web", "--prefix=my keys/", "--prefix=-x/")
    assert "role grant-permission web readwrite 'my keys/' --prefix\n" in output
    assert "role grant-permission web readwrite --prefix -- -x/\n" in output
    assert PENDING.exists()
    init("move", "a=10.0.0.1")
    assert "grant-permission" not in init("client", "app", "--prefix=app/")
