"""Which hash a password change stores, and when it also applies to the root of the v2 API."""

from itertools import product

import pytest

from pyetcd.protocol.messages.auth_service import AuthUserChangePasswordRequest
from pyetcd.v2.commands import CreateUser, UpdateUser
from pyetcd.v2.shared_root import LOCKED, SharedRoot
from pyetcd.v3.machine.commands import AddUser, EnableAuth, GrantRole
from scripts.sim.member import SimulatedMember
from tests.pyetcd.server.cluster import SimulatedCluster, propose
from tests.pyetcd.v3.services.clients import Client, RecordedCall

pytestmark = pytest.mark.slow


class SaltedPasswords:
    """Creates hashes of the form `COST$SALT PASSWORD`."""

    def hash(self, password, done):
        done(f"10$fresh {password.decode()}")

    def check(self, password, stored, requester, done):
        done(stored.endswith(f" {password.decode()}"))
        return lambda: None


def cluster_with(v2_hash: str, v3_hash: str | None, size: int = 1) -> SimulatedCluster:
    cluster = SimulatedCluster(size)
    for command in (
        CreateUser("root", v2_hash, ("root",), False),
        AddUser("root", v3_hash),
        GrantRole("root", "root"),
        EnableAuth(),
    ):
        propose(cluster.leader, command)
        cluster.run(0.2)
    return cluster


def change_password(
    cluster: SimulatedCluster, member: SimulatedMember, user: str = "root"
) -> RecordedCall:
    v2_root = SharedRoot(member.state.auth, member.state.store)
    client = Client(cluster, member, passwords=SaltedPasswords(), v2_root=v2_root)
    request = AuthUserChangePasswordRequest(user, "new")
    return client.begin("Auth.UserChangePassword", request, common_name="root")


def hashes_of(member: SimulatedMember) -> list[str | None]:
    return [state.auth.password_hash("root") for state in (member.state, member.v3_state)]


def test_hash_of_the_same_password_and_cost_is_reused_and_only_a_shared_one_changes_in_v2():
    reusable = ["10$a new", "10$b new"]
    hashes = [*reusable, "04$a new", "10$a old", "10$b old"]
    for v2_hash, v3_hash in product([*hashes, LOCKED], [*hashes, "", None]):
        cluster = cluster_with(v2_hash, v3_hash)
        call = change_password(cluster, cluster.leader)
        cluster.run(0.2)
        new = next((known for known in (v2_hash, v3_hash) if known in reusable), "10$fresh new")
        expected = [new if v2_hash == (v3_hash or LOCKED) else v2_hash, new]
        if v3_hash is None:  # A user who was created without a password cannot get one.
            expected = [v2_hash, None]
        assert (call.ended == "OK") == (v3_hash is not None)
        assert hashes_of(cluster.leader) == expected, (v2_hash, v3_hash)


@pytest.mark.parametrize("is_shared", [False, True])
def test_lagging_member_learns_whether_the_password_is_shared_before_it_changes_it(is_shared):
    shared, separate = "10$a old", "10$b own"
    before, after = (separate, shared) if is_shared else (shared, separate)
    cluster = cluster_with(before, shared, size=3)
    lagging = cluster.followers[0]
    cluster.block(cluster.leader, lagging)
    propose(cluster.leader, UpdateUser("root", after, (), ()))
    cluster.run(0.1)
    assert (hashes_of(lagging)[0], hashes_of(cluster.leader)[0]) == (before, after)
    cluster.heal()
    change_password(cluster, lagging)
    cluster.run(2)
    assert hashes_of(lagging) == ["10$fresh new" if is_shared else separate, "10$fresh new"]


def test_password_of_another_administrator_never_changes_that_of_the_v2_root():
    cluster = cluster_with("10$a old", "10$a old")
    cluster.leader.v3_state.auth.add_user("ann", "10$a old")
    cluster.leader.v3_state.auth.grant_role("ann", "root")
    call = change_password(cluster, cluster.leader, "ann")
    cluster.run(0.2)
    assert (call.ended, hashes_of(cluster.leader)) == ("OK", ["10$a old"] * 2)
