"""A cluster that is created with a root password is never open, and no other cluster changes."""

import asyncio
from collections.abc import Iterable
from itertools import product
from pathlib import Path
from unittest.mock import Mock

import bcrypt
import pytest

from pyetcd.config import parse
from pyetcd.member.initial_root import InitialRoot, has_only_initial_root, locking_commands
from pyetcd.protocol.v2_errors import RaftInternal
from pyetcd.server.commands import Command, version_of
from pyetcd.v2 import commands as v2_commands
from pyetcd.v2.shared_root import LOCKED
from pyetcd.v2.state import V2State
from pyetcd.v2.users import V2Auth
from pyetcd.v3.machine import commands as v3_commands
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.machine.users import V3Auth
from scripts.sim.bootstrap.site import Site
from scripts.sim.machine import Machine
from tests.support.virtual_time import virtual

NEW = "--initial-cluster-state=new"
AUTO = "--initial-cluster-state=auto"


def configure(site: Site, passwords: Iterable[str], state: str = AUTO) -> None:
    """Give each machine its password, or none for an empty string."""
    site.is_writing = False
    for machine, password in zip(site.machines, passwords, strict=True):
        machine.flags = [state, "--bcrypt-cost=4"]
        if password:
            password_file(machine).write_text(password)
            machine.flags.append(f"--initial-root-password-file={password_file(machine)}")


def password_file(machine: Machine) -> Path:
    return machine.directory.with_suffix(".password")


def v2_auth(machine: Machine) -> V2Auth:
    assert machine.server is not None
    state = machine.server.applier.states[0]
    assert isinstance(state, V2State)
    return state.auth


def accepted_password(machine: Machine) -> str:
    """Return the password that both APIs require, or "" if both are open."""
    v2, v3 = v2_auth(machine), machine.state.auth
    assert v2.enabled == v3.enabled
    if not v3.enabled:
        return ""
    for write in (False, True):
        assert not v2.guest_access().allows(b"/key", write=write, recursive=False)
    hashes = [(auth.password_hash("root") or "").encode() for auth in (v2, v3)]
    (password,) = [
        candidate
        for candidate in ("a", "b", "c")
        if all(bcrypt.checkpw(candidate.encode(), stored) for stored in hashes)
    ]
    return password


async def serve(site: Site, *machines: Machine) -> str:
    """Start machines, and return the password that each requires from the moment it is ready."""

    async def first_password(machine: Machine) -> str:
        machine.start()
        async with asyncio.timeout(60):
            while machine.server is None:  # noqa: ASYNC110  (there is no event)
                await asyncio.sleep(0.01)
            await machine.server.ready.wait()
        return accepted_password(machine)

    (password,) = set(await asyncio.gather(*map(first_password, machines or site.machines)))
    return password


async def apply(machine: Machine, *commands: Command) -> None:
    assert machine.server is not None
    for command in commands:
        result: asyncio.Future[object] = asyncio.get_running_loop().create_future()
        machine.server.propose(command, result.set_result)
        assert not isinstance(await result, Exception)


async def stop(site: Site) -> None:
    for machine in site.machines:
        await machine.kill()


@pytest.mark.sampled
@pytest.mark.parametrize("state", [NEW, AUTO])
@pytest.mark.parametrize(
    "passwords", [["a"], ["a", "b", "c"], ["", "a", "a"], ["a", "", "a"], ["a", "a", ""]]
)
@virtual
async def test_members_that_start_together_agree_on_one_password(
    tmp_path: Path, passwords: list[str], state: str
) -> None:
    async with Site(tmp_path, len(passwords)) as site:
        configure(site, passwords, state)
        assert await serve(site) in set(passwords) - {""}


@pytest.mark.slow
@pytest.mark.parametrize("state", [NEW, AUTO])
@pytest.mark.parametrize("holder", range(3))
@virtual
async def test_members_without_the_password_follow_a_running_one(
    tmp_path: Path, holder: int, state: str
) -> None:
    async with Site(tmp_path, 3) as site:
        configure(site, ["a" if number == holder else "" for number in range(3)], state)
        site.machines[holder].start()
        await asyncio.sleep(2)
        assert await serve(site) == "a"


@pytest.mark.slow
@virtual
async def test_member_with_another_password_warns(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with Site(tmp_path, 4) as site:
        configure(site, "aaab", NEW)
        assert await serve(site, *site.machines[:3]) == "a"
        await asyncio.sleep(1)
        assert "different root password" not in caplog.text
        assert await serve(site) == "a"
        await asyncio.sleep(1)
        assert caplog.text.count("different root password") == 1


@pytest.mark.slow
@virtual
async def test_whitespace_around_the_password_is_reported(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with Site(tmp_path, 1) as site:
        configure(site, ["a "], NEW)
        site.machines[0].start()
        assert await site.wait(lambda: "begins or ends with a space" in caplog.text)


@pytest.mark.sampled
@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("step", ["log written", "root locked", "v3 password set"])
@virtual
async def test_crash_during_the_first_start_never_leaves_the_cluster_open(
    tmp_path: Path, step: str, size: int
) -> None:
    async with Site(tmp_path, size) as site:
        configure(site, "abc"[:size], NEW)
        first = site.machines[0]
        for machine in site.machines:
            machine.start()
        has_happened = {
            "log written": (first.directory / "member").exists,
            "root locked": lambda: first.state.auth.enabled,
            "v3 password set": lambda: first.state.auth.password_hash("root") not in (None, LOCKED),
        }[step]
        while not has_happened():  # noqa: ASYNC110  (there is no event)
            await asyncio.sleep(0.0005)
        assert not first.is_voter
        await stop(site)
        assert await serve(site)


@pytest.mark.slow
@virtual
async def test_locked_cluster_waits_until_a_member_has_the_password(tmp_path: Path) -> None:
    async with Site(tmp_path, 3) as site:
        configure(site, ["a", "", ""], NEW)
        holder, *others = site.machines
        holder.start()
        await asyncio.sleep(2)
        await holder.kill()
        configure(site, ["", "", ""], NEW)
        for machine in (holder, others[0]):
            machine.start()
        await asyncio.sleep(10)
        for machine in (holder, others[0]):
            assert machine.server is not None
            assert not machine.server.is_ready
            assert "start a member with --initial-root-password" in machine.server.readiness.reason
        configure(site, ["", "", "b"], NEW)
        assert await serve(site) == "b"


@pytest.mark.slow
@virtual
async def test_member_that_sets_the_password_warns_only_if_that_takes_long(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(InitialRoot, "_propose", lambda *_: None)
    async with Site(tmp_path, 1) as site:
        (machine,) = site.machines
        configure(site, "a", NEW)
        machine.start()
        text = "is setting the new cluster's root password"
        assert not await site.wait(lambda: text in caplog.text, 9)
        assert await site.wait(lambda: text in caplog.text)


@pytest.mark.slow
@virtual
async def test_member_with_a_password_serves_an_open_cluster_only_once_it_has_a_root(
    tmp_path: Path,
) -> None:
    async with Site(tmp_path, 3) as site:
        first, second, late = site.machines
        configure(site, ["", "", "a"], NEW)
        assert await serve(site, first, second) == ""
        late.start()
        await asyncio.sleep(20)
        assert late.server is not None
        assert not late.server.is_ready
        for way_out in ("remove that setting", "pyetcdctl auth enable"):
            assert way_out in late.server.readiness.reason
        assert accepted_password(first) == ""
        await apply(first, v3_commands.AddUser("root", None))
        assert await site.wait(lambda: late.server is not None and late.server.is_ready)


@pytest.mark.slow
@virtual
async def test_open_cluster_serves_only_with_no_password_or_an_empty_one(
    tmp_path: Path,
) -> None:
    async with Site(tmp_path, 1) as site:
        (machine,) = site.machines
        configure(site, [""], NEW)
        assert await serve(site) == ""
        await stop(site)
        configure(site, "a", NEW)
        machine.start()
        assert not await site.wait(lambda: bool(machine.server and machine.server.is_ready), 20)
        await stop(site)
        machine.flags[-1] = "--initial-root-password-file="
        assert await serve(site) == ""


@pytest.mark.slow
@virtual
async def test_later_starts_neither_reset_nor_need_the_password(tmp_path: Path) -> None:
    async with Site(tmp_path, 3) as site:
        first, second, _ = site.machines
        configure(site, "aaa")
        assert await serve(site) == "a"
        changed = bcrypt.hashpw(b"b", bcrypt.gensalt(4)).decode()
        await apply(
            first,
            v3_commands.ChangePassword("root", changed),
            v2_commands.UpdateUser("root", changed, (), ()),
        )
        await stop(site)
        await second.wipe()
        for machine in (first, second):
            password_file(machine).unlink()
        assert await serve(site) == "b"
        await apply(first, v3_commands.DisableAuth(), v2_commands.DisableAuth())
        await stop(site)
        assert await serve(site) == ""


@pytest.mark.slow
@virtual
async def test_member_starts_if_root_has_no_password_in_either_api(tmp_path: Path) -> None:
    async with Site(tmp_path, 1) as site:
        (machine,) = site.machines
        configure(site, "a", NEW)
        await serve(site)
        await apply(
            machine,
            v3_commands.ChangePassword("root", ""),
            v2_commands.UpdateUser("root", LOCKED, (), ()),
        )
        await stop(site)
        machine.start()
        assert await site.wait(lambda: machine.server is not None and machine.server.is_ready)
        assert v2_auth(machine).password_hash("root") == LOCKED


@pytest.mark.slow
@virtual
async def test_initial_root_alone_does_not_count_as_client_data(tmp_path: Path) -> None:
    async with Site(tmp_path, 1) as site:
        (machine,) = site.machines
        configure(site, "a", NEW)
        await serve(site)
        assert has_only_initial_root(v2_auth(machine), machine.state.auth)


def auth_after(*commands: Command) -> tuple[V2Auth, V3Auth]:
    v2, v3 = V2State(), V3State()
    for command in commands:
        (v2 if type(command).__module__ == v2_commands.__name__ else v3).execute(command, 0, "root")
    return v2.auth, v3.auth


def with_passwords(v2_hash: str, v3_hash: str) -> tuple[Command, ...]:
    v2 = [v2_commands.UpdateUser("root", v2_hash, (), ())] if v2_hash != LOCKED else []
    return *locking_commands(), v3_commands.ChangePassword("root", v3_hash), *v2


@pytest.mark.sampled
def test_any_change_to_the_initial_users_and_roles_counts_as_client_data() -> None:
    assert has_only_initial_root(*auth_after(*with_passwords("a", "a")))
    assert not has_only_initial_root(*auth_after(*with_passwords("a", "b")))
    assert not has_only_initial_root(*auth_after())
    for command in (
        v2_commands.UpdateUser("root", "b", (), ()),
        v2_commands.UpdateUser("root", "", ("guest",), ()),
        v2_commands.UpdateRole("guest", ("/public/*",), (), (), ()),
        v2_commands.DisableAuth(),
        v3_commands.ChangePassword("root", "a"),
        v3_commands.DisableAuth(),
    ):
        assert not has_only_initial_root(*auth_after(*with_passwords("a", "a"), command)), command


@pytest.mark.sampled
@virtual
async def test_member_sets_only_a_locked_password_and_checks_again_before_each_attempt() -> None:
    hashes, states = [LOCKED, "theirs"], [False, True]
    for v2_hash, v3_hash, v2_enabled, v3_enabled in product(hashes, [*hashes, ""], states, states):
        v2, v3 = auth_after(*with_passwords(v2_hash, v3_hash))
        v2.enabled, v3.enabled = v2_enabled, v3_enabled
        server, done = Mock(call_later=asyncio.get_running_loop().call_later), Mock()
        server.readiness.obstacle = ""
        server.config = parse([], {"ETCD_ROOT_PASSWORD": "own"})
        passwords = Mock(hash=lambda password, on_hashed: on_hashed(password.decode()))
        InitialRoot(server, v2, v3, passwords, is_new=True).unlock(done)
        await asyncio.sleep(1)
        expected: list[Command] = []
        if v3_enabled and v3_hash == LOCKED:
            expected = [v3_commands.ChangePassword("root", "own")]
        elif v2_enabled and v2_hash == LOCKED and v3_hash:
            expected = [v2_commands.UpdateUser("root", v3_hash, (), ())]
        assert done.called != bool(expected) == bool(server.readiness.obstacle)
        if expected:
            v2.update_user("root", "winner", (), ())
            v3.set_password("root", "winner")
            server.propose.call_args.args[1](RaftInternal("timed out"))
            await asyncio.sleep(1)
        assert [call.args[0] for call in server.propose.call_args_list] == expected
        assert (done.call_count, server.readiness.obstacle) == (1, "")


@pytest.mark.slow
def test_locking_commands_are_stable_and_allow_a_rollback() -> None:
    assert {version_of(command) for command in locking_commands()} == {1}
    locked = "$2a$10$initial.root.password................................"
    assert locked == LOCKED
    assert [(type(command).__name__, *command) for command in locking_commands()] == [  # type: ignore[misc]
        ("AddUser", "root", locked),
        ("AddRole", "root"),
        ("GrantRole", "root", "root"),
        ("EnableAuth",),
        ("CreateUser", "root", locked, None, False),
        ("CreateRole", "guest", ((), ()), None, None),
        ("EnableAuth",),
    ]
