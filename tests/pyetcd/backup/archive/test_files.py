"""The directory of backups, and the formats of the files in it."""

import os
from pathlib import Path
from random import Random

import msgpack
import pytest
from crc32c import crc32c

from pyetcd.backup.archive.catalog import Name, list_files
from pyetcd.backup.archive.changes import Changes, Position, decode, encode
from pyetcd.backup.archive.directory import Directory
from pyetcd.backup.archive.location import write_file
from pyetcd.backup.errors import BackupError
from pyetcd.base.parsers.backup_location import S3Url, parse_backup_location
from pyetcd.server.startup.data_dir import UNFINISHED
from raft import NORMAL, Entry

CHANGES = Changes(
    Position(7, 70), 1.5, [Entry(index, 2, NORMAL, b"x", index * 10) for index in (8, 9)]
)


def test_backup_has_time_cluster_and_member_in_its_name(tmp_path: Path) -> None:
    name = Name.create(1_766_560_620, 1, "infra/0")
    write_file(Directory(tmp_path).upload(name.file, 2, 0), [b"a", b"b"])
    assert (tmp_path / "20251224T071700Z-1-infra_0.db").read_bytes() == b"ab"
    for other in ("monday.db", "20251324T071700Z-1-a.db"):
        (tmp_path / other).touch()
    assert list_files(Directory(tmp_path)) == {name: 2}


def test_failed_upload_leaves_no_file(tmp_path: Path) -> None:
    with pytest.raises(TypeError):
        write_file(Directory(tmp_path).upload("a", 1, 0), [b"a", None])
    assert not [*tmp_path.iterdir()]


def test_upload_that_would_fill_the_disk_is_refused(tmp_path: Path) -> None:
    with pytest.raises(BackupError, match="free some space"):
        Directory(tmp_path).upload("a", 1, 2**60)
    assert not [*tmp_path.iterdir()]


def test_leftover_of_a_crashed_upload_is_deleted_even_if_the_disk_is_full(tmp_path: Path) -> None:
    (tmp_path / f"1-2{UNFINISHED}").write_bytes(b"partial")
    with pytest.raises(BackupError):
        Directory(tmp_path, "1-2").upload("a", 1, 2**60)
    assert not [*tmp_path.iterdir()]


@pytest.mark.parametrize(("reserve", "is_shown"), [(0, False), (40_000, False), (10**6, True)])
def test_lack_of_space_shows_the_reserve_unless_it_rounds_to_zero(
    tmp_path: Path, reserve: int, is_shown: bool
) -> None:
    with pytest.raises(BackupError) as raised:
        Directory(tmp_path).upload("a", 2**60, reserve)
    assert ("must stay free" in str(raised.value)) == is_shown


def test_missing_directory_is_an_error_but_a_missing_folder_is_empty(tmp_path: Path) -> None:
    assert Directory(tmp_path).files("changes") == {}
    unmounted = Directory(tmp_path / "unmounted")
    for call in (lambda: unmounted.files("changes"), lambda: unmounted.upload("changes/a", 0, 0)):
        with pytest.raises(FileNotFoundError):
            call()


def test_leftover_files_of_this_clusters_crashed_members_are_deleted(tmp_path: Path) -> None:
    names = f"1-3{UNFINISHED}", f"1-4{UNFINISHED}", f"7-3{UNFINISHED}"
    for name, time in zip(names, (10, 30, 10), strict=True):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (time, time))
    Directory(tmp_path, "1-2").delete_abandoned(20)
    assert {path.name for path in tmp_path.iterdir()} == {*names[1:]}


def test_changes_continue_only_their_own_history() -> None:
    changes = decode(b"".join(encode(CHANGES)))
    assert changes.after(Position(7, 70)) == CHANGES.entries
    assert changes.after(Position(8, 80)) == CHANGES.entries[1:]
    for foreign in (Position(7, 71), Position(8, 81), Position(6, 60), Position(10, 100)):
        assert changes.after(foreign) is None


def test_every_damaged_or_missing_byte_in_a_changes_file_is_detected() -> None:
    data = b"".join(encode(CHANGES))
    for place in range(len(data)):
        flipped = data[:place] + bytes([data[place] ^ 1]) + data[place + 1 :]
        for damaged in (data[:place], flipped):
            with pytest.raises(ValueError, match="checksum"):
                decode(damaged)


def test_garbage_with_a_valid_checksum_is_rejected_or_well_typed() -> None:
    random, body = Random(1), b"".join(encode(CHANGES))[:-4]
    bodies = [body[:14] + msgpack.packb(value) for value in (None, [], ["a", 1, 2], {})]
    for _ in range(2000):
        mutated = bytearray(body)
        mutated[random.randrange(13, len(body))] = random.randrange(256)
        bodies.append(bytes(mutated))
    for each in bodies:
        try:
            changes = decode(each + crc32c(each).to_bytes(4, "big"))
        except ValueError:
            continue
        for entry in changes.entries:
            assert list(map(type, (entry.term, entry.kind, entry.data, entry.time))) == [
                int,
                int,
                bytes,
                int,
            ]


@pytest.mark.parametrize(
    ("text", "location"),
    [
        ("/backup", Path("/backup")),
        ("s3", Path("s3")),
        ("s3://bucket", S3Url("bucket", "")),
        ("S3://bucket/a/b c/", S3Url("bucket", "a/b c")),
    ],
)
def test_location_is_a_path_or_an_s3_url(text: str, location: object) -> None:
    assert parse_backup_location(text) == location


@pytest.mark.parametrize("text", ["gs://bucket", "s3://", "s3:///a", "s3://id:secret@host/a"])
def test_other_urls_are_refused_without_showing_passwords(text: str) -> None:
    with pytest.raises(ValueError, match="s3://bucket/prefix") as raised:
        parse_backup_location(text)
    assert "secret" not in str(raised.value)
