"""A restored cluster accepts no earlier token, and does not open an API that was never used."""

from itertools import product
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from pyetcd.backup.access import enable_auth, require_auth, secure_restored, with_access_salt
from pyetcd.backup.backup import backup, create_members, new_identities
from pyetcd.backup.creating import SKIPPED_REVISIONS, Target
from pyetcd.backup.errors import BackupError
from pyetcd.backup.reading import MemberData, read_member
from pyetcd.config import JwtConfig
from pyetcd.protocol.v3_errors import INVALID_TOKEN, V3Error
from pyetcd.v2 import commands as v2_commands
from pyetcd.v2.shared_root import LOCKED, open_only_to_root
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.machine.users import V3Auth
from pyetcd.v3.services.tokens import JsonWebTokens
from raft import Configuration, SnapshotMeta, StorageConfig


def protected(password_hash: str | None = "hash") -> V3State:
    state = V3State()
    state.auth.add_user("root", password_hash)
    state.auth.grant_role("root", "root")
    state.auth.enable()
    state.auth.add_token(b"digest", "root", 300, 1)
    return state


def restore(
    directory: Path, v2: V2State, v3: V3State, skipped: int = SKIPPED_REVISIONS
) -> tuple[MemberData, str]:
    """Return the new member's data, and the remarks."""
    identity = new_identities({"m": ("http://m:2380",)}, "token", "salt")["m"]
    data = SnapshotMeta(5, 1, Configuration(), 1), v2, v3
    summary = create_members(data, [(Target("m", directory), identity)], skipped)
    return read_member(StorageConfig(directory)), "\n".join(summary.access_remarks)


@pytest.mark.sampled
@pytest.mark.parametrize("skipped", [0, 5, SKIPPED_REVISIONS])
def test_restore_invalidates_earlier_and_later_tokens(tmp_path: Path, skipped: int) -> None:
    (tmp_path / "key").write_bytes(b"k" * 32)
    server: Any = SimpleNamespace(wall_clock=int)

    def tokens_of(auth: V3Auth) -> JsonWebTokens:
        return JsonWebTokens(server, auth, JwtConfig("HS256", tmp_path / "key", 60))

    issued: list[Any] = []
    old = protected().auth
    for _ in range(2):
        tokens_of(old).issue("root", issued.append)
        old.set_password("root", "later")
    auth = restore(tmp_path / "new", V2State(), protected(), skipped)[0].v3.auth
    assert auth.tokens == {}
    for token in issued:
        with pytest.raises(V3Error, match=INVALID_TOKEN[1]):
            tokens_of(auth).identify(token)
    tokens_of(auth).issue("root", issued.append)
    assert auth.accepts_token_of(*tokens_of(auth).identify(issued[-1]))
    backup(tmp_path / "new", tmp_path / "copy")
    assert read_member(StorageConfig(tmp_path / "copy")).v3.auth.predates_restore(auth.revision)


def test_second_restore_invalidates_the_tokens_of_the_first() -> None:
    first, second = protected().auth, protected().auth
    first.invalidate_tokens(SKIPPED_REVISIONS)
    first.add_role("later")
    second.invalidate_tokens(2 * SKIPPED_REVISIONS)
    assert second.predates_restore(first.revision)


@pytest.mark.parametrize(("v3_hash", "v2_hash"), [("hash", "hash"), (None, LOCKED), ("", LOCKED)])
def test_unused_v2_api_admits_only_root(tmp_path: Path, v3_hash: str | None, v2_hash: str) -> None:
    auth = restore(tmp_path, V2State(), protected(v3_hash))[0].v2.auth
    assert (auth.enabled, auth.password_hash("root")) == (True, v2_hash)
    for write in (False, True):
        assert not auth.guest_access().allows(b"/key", write=write, recursive=False)


@pytest.mark.parametrize(
    "command",
    [
        v2_commands.Set("/key", "value", directory=False, ttl=None, refresh=False),
        v2_commands.CreateUser("joe", "hash", None, may_exist=False),
        v2_commands.CreateRole("writer", (None, ("/a",)), None, None),
    ],
)
def test_v2_api_that_is_in_use_stays_open_with_a_warning(tmp_path: Path, command: Any) -> None:
    v2 = V2State()
    v2.execute(command, 1)
    member, remarks = restore(tmp_path, v2, protected())
    assert not member.v2.auth.enabled
    assert "anyone can still read and write" in remarks


def test_open_cluster_is_restored_as_by_earlier_releases(tmp_path: Path) -> None:
    member, remarks = restore(tmp_path, V2State(), V3State())
    assert (member.v2.auth.enabled, member.v3.auth.revision, remarks) == (False, 1, "")
    assert with_access_salt("salt", V3State()) == "salt" != with_access_salt("salt", protected())


def test_tokens_end_whichever_apis_are_protected_and_v2_keeps_its_own_users() -> None:
    for protects_v2, protects_v3, uses_v2 in product((False, True), repeat=3):
        v2, v3 = V2State(), protected()
        v3.auth.enabled, revision = protects_v3, v3.auth.revision
        if protects_v2:
            v2.auth.install(open_only_to_root("own"))
        if uses_v2:
            v2.execute(v2_commands.Set("/_hidden", "", directory=True, ttl=None, refresh=False), 1)
        assert with_access_salt("one", v3) not in ("one", with_access_salt("two", v3))
        remarks = secure_restored(v2, v3, SKIPPED_REVISIONS)
        assert not v3.auth.tokens
        assert v3.auth.predates_restore(revision + SKIPPED_REVISIONS // 2)
        expected = "own" if protects_v2 else "hash" if protects_v3 and not uses_v2 else None
        assert (v2.auth.enabled, v2.auth.password_hash("root")) == (bool(expected), expected)
        assert len(remarks) == protects_v3 + (protects_v3 and not protects_v2)


@pytest.mark.parametrize("root", ["missing", "hash", None])
def test_open_data_is_refused_until_it_is_closed_with_a_locked_root(root: str | None) -> None:
    v2, v3 = V2State(), V3State() if root == "missing" else protected(root)
    v3.auth.disable()
    v2.execute(v2_commands.Set("/key", "value", False, None, False), 0)
    with pytest.raises(BackupError, match=r"to close it, do this; to keep it open, remove that$"):
        require_auth(v3, "do this", "that")
    enable_auth(v2, v3)
    require_auth(v3, "", "")
    assert (v3.auth.password_hash("root"), v2.auth.password_hash("root")) == (LOCKED, LOCKED)
    assert (v2.auth.enabled, v2.auth.admits_guests) == (True, False)


def test_enabling_authentication_leaves_closed_data_alone() -> None:
    v3 = protected()
    enable_auth(V2State(), v3)
    assert v3.auth.password_hash("root") == "hash"
