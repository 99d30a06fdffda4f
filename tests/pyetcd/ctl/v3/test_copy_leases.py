"""Copying, moving or restoring a leased key neither ends nor blocks the program that has it."""

import shlex

import pytest

from pyetcd.ctl.main import run
from pyetcd.testing import Server
from tests.pyetcd.client.v3.servers import command_of


@pytest.fixture
def ctl(etcd, capfd):
    def ctl(command: str) -> tuple[int, str, str]:
        return run(["--endpoints", etcd.url, *command.split()]), *capfd.readouterr()

    return ctl


def leases(server: Server, prefix: str) -> dict[str, int]:
    return {kv.key.removeprefix(prefix): kv.lease for kv in server.client.get_prefix(prefix).kvs}


def undo(err: str) -> None:
    run(shlex.split(err.partition("to undo this: ")[2])[1:])


@pytest.mark.parametrize("verb", ["cp", "mv"])
def test_copies_expire_after_the_time_that_was_left(etcd, ctl, verb):
    etcd.client.put("app/plain", "")
    etcd.client.put("app/long", "", ttl_seconds=900)
    etcd.client.put("app/short", "", ttl_seconds=500)
    etcd.advance(300)
    originals = leases(etcd, "app/")
    assert "new lease for 2 keys" in ctl(f"{verb} --prefix app/ new/ --dry-run")[2]
    code, _, err = ctl(f"{verb} --prefix app/ new/")
    assert (code, "new lease for 2 keys" in err) == (0, True)
    assert {*leases(etcd, "new/").values()} & {*originals.values()} == {0}
    for seconds, left in (
        (150, ["long", "plain", "short"]),
        (60, ["long", "plain"]),
        (400, ["plain"]),
    ):
        etcd.advance(seconds)
        assert [*leases(etcd, "new/")] == left


@pytest.mark.slow
@pytest.mark.parametrize("command", ["cp --prefix shop/ backup/", "mv shop/web backup/web"])
def test_team_can_still_renew_its_lease_after_the_administrator_copied_its_keys(etcd, ctl, command):
    etcd.enable_auth("secret")
    etcd.client.user_add("shop", "secret")
    etcd.client.role_add("shop")
    etcd.client.user_grant_role("shop", "shop")
    etcd.client.role_grant_permission("shop", "readwrite", "shop/", prefix=True)
    lease = etcd.client.lease_grant(600)
    assert ctl(f"--user=shop:secret put shop/web address --lease={lease:x}")[0] == 0
    assert ctl(f"--user=root:secret {command}")[0] == 0
    assert ctl(f"--user=shop:secret lease keep-alive --once {lease:x}")[0] == 0


def test_copy_of_a_folder_takes_no_lock(etcd, ctl):
    etcd.client.put("app/a", "")
    with etcd.client.lock("app/job"):
        assert ctl("cp --prefix app/ new/")[0] == 0
        assert leases(etcd, "new/") == {"a": 0}


@pytest.mark.parametrize("command", ["cp --prefix app/ new/", "mv app/web new/web"])
def test_plain_key_does_not_make_a_registration_permanent(etcd, ctl, command):
    etcd.client.put("app/web", "copy")
    with etcd.client.lease() as lease:
        etcd.client.put("new/web", "address", lease=lease)
        assert ctl(f"{command} --overwrite")[0] == 0
        assert leases(etcd, "new/") == {"web": lease.id}


@pytest.mark.parametrize("batch_keys", [1, 2, 4000])
def test_move_leaves_locks_in_place(etcd, ctl, monkeypatch, batch_keys):
    monkeypatch.setattr("pyetcd.ctl.v3.transactions.MAX_NESTED", batch_keys)
    etcd.client.put("app/a", "")
    etcd.client.put("app/z", "", ttl_seconds=600)
    with etcd.client.lock("app/job"), etcd.client.semaphore("app/pool", 2):
        before = leases(etcd, "app/")
        code, _, err = ctl("mv --prefix app/ new/")
        assert (code, "leaving 2 keys of locks or elections in place" in err) == (0, True)
        assert ([*leases(etcd, "new/")], len(leases(etcd, "app/"))) == (["a", "z"], 2)
        assert "belong to locks" in ctl("mv --prefix app/ other/")[2]
        undo(err)
        assert (leases(etcd, "app/"), leases(etcd, "new/")) == (before, {})


def check_copy_back(server: Server) -> None:
    server.client.put("app/config", "permanent")
    with server.client.lock("app/job"), server.client.lease() as lease:
        server.client.put("app/web", "address", lease=lease)
        before = leases(server, "app/")
        for names in ("app/", "backup/"), ("backup/", "app/"):
            assert run(["--endpoints", server.url, "cp", "--prefix", "--overwrite", *names]) == 0
        assert leases(server, "app/") == before


def test_copying_a_folder_back_keeps_the_leases_of_its_programs(etcd):
    check_copy_back(etcd)


def test_move_onto_a_leased_key_says_that_the_value_expires_with_it(etcd, ctl):
    etcd.client.put("app/a", "new", ttl_seconds=9000)
    etcd.client.put("new/a", "old", ttl_seconds=20)
    _, _, err = ctl("mv --prefix --overwrite app/ new/")
    assert ("the new values expire with it" in err, "new lease" in err) == (True, False)


@pytest.mark.parametrize("verb", ["cp", "mv"])
def test_key_of_a_lock_is_refused_by_name_too(etcd, ctl, verb):
    with etcd.client.lock("job") as lock:
        assert "belongs to locks" in ctl(f"{verb} {lock.key} new/key")[2]
        assert [*leases(etcd, "")] == [lock.key]


@pytest.mark.slow
def test_leases_are_also_kept_on_etcd():
    with Server(command=command_of("etcd")) as server:
        check_copy_back(server)


@pytest.mark.parametrize("command", ["cp --prefix app/ new/", "mv app/token new/token"])
def test_repeated_copy_gets_the_new_time(etcd, ctl, command):
    for seconds in (100, 900):
        etcd.client.put("app/token", "", ttl_seconds=seconds)
        assert ctl(f"{command} --overwrite")[0] == 0
    etcd.advance(200)
    assert etcd.client.get("new/token") is not None


@pytest.mark.parametrize("verb", ["cp", "mv"])
def test_leased_key_that_replaces_a_permanent_one_still_expires(etcd, ctl, verb):
    etcd.client.put("app/token", "", ttl_seconds=600)
    etcd.client.put("new/token", "")
    assert ctl(f"{verb} --prefix --overwrite app/ new/")[0] == 0
    etcd.advance(700)
    assert leases(etcd, "new/") == {}


def test_copies_in_every_transaction_get_a_lease(etcd, ctl, monkeypatch):
    monkeypatch.setattr("pyetcd.ctl.v3.transactions.MAX_NESTED", 1)
    for name in "abc":
        etcd.client.put(f"app/{name}", "", ttl_seconds=600)
    assert "in 3 transactions" in ctl("cp --prefix app/ new/")[2]
    assert [name for name, lease in leases(etcd, "new/").items() if lease] == ["a", "b", "c"]


def test_released_lock_is_not_undeleted_while_its_lease_lives(etcd, ctl):
    lease = etcd.client.lease_grant(600)
    for key, code in (f"job/{lease:x}", 1), ("web/address", 0):
        etcd.client.put(key, "", lease=lease)
        etcd.client.delete(key)
        assert ctl(f"undelete {key}")[0] == code
    assert leases(etcd, "") == {"web/address": lease}


@pytest.mark.slow
def test_mirror_that_runs_once_leaves_no_lock_behind(etcd, ctl):
    etcd.client.put("app/token", "", ttl_seconds=600)
    with etcd.client.lock("app/job"):
        code, _, err = ctl(f"mirror --once --prefix app/ --dest-prefix new/ {etcd.url}")
    assert (code, "leaving out the keys of locks" in err) == (0, True)
    assert [*leases(etcd, "new/")] == ["token"]


@pytest.mark.parametrize("command", ["mv --prefix app/ new/", "mirror --once --prefix app/"])
def test_leased_key_with_a_hexadecimal_name_is_not_taken_for_a_lock(etcd, ctl, command):
    for key in "app/name", "app/db", "app/sessions/42":
        etcd.client.put(key, "", ttl_seconds=600)
    destination = f" --dest-prefix new/ {etcd.url}" if "mirror" in command else ""
    assert ctl(command + destination)[0] == 0
    assert [*leases(etcd, "new/")] == ["db", "name", "sessions/42"]
