"""A download replaces the previous backup only if it is intact and has all data."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from pyetcd.backup.backup import save, save_database
from pyetcd.backup.errors import BackupError, NotServed
from tests.pyetcd.backup.sources import log_of, raft_snapshot_file, snapshot_file

DAMAGE = {
    "": lambda data: data,
    "empty": lambda data: b"",
    "truncated": lambda data: data[: len(data) // 2],
    "flipped": lambda data: data[:-1] + bytes([data[-1] ^ 1]),
}
PREVIOUS = b"previous"


async def pieces_of(data: bytes) -> AsyncIterator[bytes]:
    for piece in (data[:10], data[10:]):
        yield piece


@pytest.mark.parametrize(
    ("status", "damage"), [*((200, name) for name in DAMAGE), (401, ""), (404, ""), (500, "")]
)
def test_save_of_all_data_needs_an_intact_response(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, status: int, damage: str
) -> None:
    path = raft_snapshot_file(tmp_path / "backup", log_of([]))
    data, tls, headers = path.read_bytes(), Mock(), {"Authorization": "secret"}
    path.write_bytes(PREVIOUS)
    fetch = Mock(
        return_value=nullcontext(Mock(status=status, body=pieces_of(DAMAGE[damage](data))))
    )
    monkeypatch.setattr("pyetcd.backup.backup.fetch", fetch)
    is_saved = status == 200 and not damage
    with nullcontext() if is_saved else pytest.raises(BackupError) as raised:
        asyncio.run(save("https://member", path, tls=tls, headers=headers, progress=Mock()))
    assert is_saved or (raised.type is NotServed) == (status == 404)
    assert (fetch.call_args.args[2], fetch.call_args.kwargs["tls"]) == (headers, tls)
    assert [file.read_bytes() for file in tmp_path.iterdir()] == [data if is_saved else PREVIOUS]


@pytest.mark.parametrize("damage", DAMAGE)
@pytest.mark.parametrize(
    ("has_v2", "error"), [(True, None), (False, None), (False, NotServed), (False, BackupError)]
)
def test_database_without_v2_data_is_saved_only_if_the_server_has_none(
    tmp_path: Path, damage: str, has_v2: bool, error: type | None
) -> None:
    path = snapshot_file(tmp_path / "backup", log_of([]), has_v2=has_v2)
    data, save_all = path.read_bytes(), AsyncMock(side_effect=error)
    path.write_bytes(PREVIOUS)
    with pytest.raises(BackupError) if damage or error is BackupError else nullcontext():
        asyncio.run(
            save_database(path, pieces_of(DAMAGE[damage](data)), progress=Mock(), save_all=save_all)
        )
    is_saved = not damage and (has_v2 or error is NotServed)
    assert [file.read_bytes() for file in tmp_path.iterdir()] == [data if is_saved else PREVIOUS]
