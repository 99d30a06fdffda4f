"""Which source a restore reads, and whether it must prove that it has the last write."""

from pathlib import Path
from unittest.mock import ANY, MagicMock

import pytest

from pyetcd.backup.archive.replay import Goal
from pyetcd.backup.errors import BackupError
from pyetcd.ctl import archive
from pyetcd.ctl.settings import Failed

KINDS = {
    "restore": ("", Goal()),
    "move": ("", Goal(keeps_history=True)),
    "repeated move": ("", Goal(keeps_history=True, last_index=1, skip_hash_check=True)),
    "earlier copy": ("1s ago", Goal(keeps_history=True)),
    "restore from": ("", Goal(start="1.db")),
}
# The outcome for each of those kinds. A "!" marks data whose completeness is checked.
OUTCOMES = {
    "file": "file file file invalid invalid",
    "missing": "missing wrong-path missing locations locations",
    "empty": "empty unproven empty locations locations",
    "parent": "wrong-path wrong-path wrong-path locations locations",
    "empty parent": "locations wrong-path locations locations locations",
    "s3://bucket/empty": "locations unproven locations locations locations",
    "backups": "locations locations! locations locations locations",
    "empty backups": "locations locations! locations locations locations",
    "data1": "data1 data1! data1 locations locations",
    "data1 data2": "data2! data2! data2! invalid invalid",
    "data-and-backups": "locations locations! locations locations locations",
}


@pytest.mark.parametrize("names", OUTCOMES)
def test_only_a_first_move_to_the_latest_state_needs_proof(monkeypatch, tmp_path, capsys, names):
    def reject_parent(location):
        if str(location) in ("parent", "data1", "missing"):
            raise BackupError("wrong-path")

    def read_locations(_sources, _at, _goal, _is_expected, _opener, *, needs_proof):
        return archive.Found(["locations"], (), "", 0, 0, is_complete=needs_proof)

    def outcome(at, goal):
        try:
            found = archive.read_source(
                [*map(archive.parse_source, names.split())], at, goal, bool, opener=str
            )
        except BackupError as error:
            return "unproven" if "no backups" in str(error) else str(error)
        except Failed:
            return "invalid"
        if found.data:
            flags = {"skip_hash_check": goal.skip_hash_check, "keeps_history": goal.keeps_history}
            read.assert_called_with(*found.sources, **flags, trimmer=None, progress=ANY)
        return f"{found.sources[0]}{'!' if found.is_complete else ''}"

    monkeypatch.chdir(tmp_path)
    Path("file").touch()
    for name in ("empty", "parent", "backups", "data1", "data2", "data-and-backups"):
        Path(name, "member" if "data" in name else "").mkdir(parents=True)
    read = MagicMock(return_value=(MagicMock(), 1))
    for name, stand_in in {
        "digest_of": str,
        "with_access_salt": lambda salt, _state: salt,
        "full_backups": lambda source, _opener: "backups" in str(source),
        "choose_directory": lambda directories: max(directories, default=None),
        "reject_parent": reject_parent,
        "read_with_origin": read,
        "_read_locations": read_locations,
    }.items():
        monkeypatch.setattr(archive, name, stand_in)
    assert [outcome(*kind) for kind in KINDS.values()] == OUTCOMES[names].split()
    assert ("restoring data2" in capsys.readouterr().out) == ("data2" in names)


def test_location_is_not_taken_for_part_of_a_time(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(Failed, match='unexpected argument "ago"'):
        archive.require_quoted_time("10m", ["12:00/missing", "ago"])
    Path("ago").mkdir()
    archive.require_quoted_time("10m", ["12:00/missing", "ago"])
