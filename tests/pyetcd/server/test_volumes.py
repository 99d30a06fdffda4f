"""A member does not start empty beside its data. `make test-containers` uses the real image."""

import asyncio
import errno
import os
import shutil
from contextlib import ExitStack
from pathlib import Path

import pytest

from pyetcd.config import parse
from pyetcd.member.bootstrap import open_log
from pyetcd.server.startup import volumes
from pyetcd.server.startup.data_dir import find_data_elsewhere
from pyetcd.server.startup.identity import BootstrapError
from raft import StorageConfig
from tests.pyetcd.member.bootstrap.network import FakeNetwork

IMAGE = (Path(__file__).parents[3] / "Containerfile").read_text()


@pytest.fixture
def root(tmp_path, monkeypatch):
    """The directories of the image, with its working directory."""
    for name in (volumes.IMAGE_DATA_DIR, "var/lib/etcd", "bitnami/etcd/data", "etcd-data", "data"):
        assert f" /{name}" in IMAGE
        (tmp_path / name).mkdir(parents=True)
    assert f"ETCD_DATA_DIR=/{volumes.IMAGE_DATA_DIR} " in IMAGE
    monkeypatch.setattr(volumes, "ROOT", tmp_path)
    monkeypatch.chdir(tmp_path / IMAGE.partition("\nWORKDIR /")[2].split()[0])
    return tmp_path


def with_data(directory, file="wal/0.wal"):
    (directory / "member" / file).parent.mkdir(parents=True)
    (directory / "member" / file).touch()
    return directory


async def start_member(config):
    storage = StorageConfig(config.data_dir, segment_bytes=4096)
    with ExitStack() as closing:
        outcome, _, _ = await open_log(config, storage, None, FakeNetwork().network(), closing)
    shutil.rmtree(config.member_dir)
    return outcome


def start_with_defaults(root):
    """Return the warning at a first start, or raise its refusal."""
    config = parse([f"--data-dir={root / volumes.IMAGE_DATA_DIR}"], {})
    return "".join(asyncio.run(start_member(config)).warnings)


USUAL = ["bitnami/etcd/data", "var/lib/etcd", "var/lib/etcd/default", "etcd-data"]


@pytest.mark.parametrize("file", ["wal/0.wal", "snap/db"])
@pytest.mark.parametrize("place", [*USUAL, "data/etcd/data", "default.etcd", "etcd"])
def test_takeover_names_the_directory_that_has_the_data(root, place, file):
    with_data(root / "data" / "etcd-original")
    volumes.require_no_data_elsewhere(root / "data")
    with_data(root / place, file)
    with pytest.raises(BootstrapError, match=f"set ETCD_DATA_DIR={root / place} "):
        volumes.require_no_data_elsewhere(root / "data")


@pytest.mark.parametrize("place", USUAL)
def test_default_directory_of_the_image_is_refused_beside_data(root, place, monkeypatch):
    assert start_with_defaults(root) == ""
    with_data(root / place)
    with pytest.raises(BootstrapError, match=f"set ETCD_DATA_DIR={root / place} "):
        start_with_defaults(root)
    assert find_data_elsewhere(parse([f"--data-dir={root}/chosen"], {})) == ""
    if "bitnami" not in place:
        monkeypatch.chdir(root)  # A machine may run both etcd and pyetcd.
        assert start_with_defaults(root) == ""


def test_unused_volume_causes_a_warning(root, monkeypatch):
    monkeypatch.setattr("os.path.ismount", lambda path: path == root / "bitnami/etcd")
    assert start_with_defaults(root).endswith(f"ETCD_DATA_DIR={root}/bitnami/etcd/data")


@pytest.mark.parametrize("unreadable", ["private", "member"])
def test_private_directory_is_assumed_to_have_data(root, monkeypatch, unreadable):
    def listdir(path, original=os.listdir):
        if Path(path).name in ("lost+found", unreadable):
            raise PermissionError  # A file mode would not stop root.
        return original(path)

    monkeypatch.setattr(os, "listdir", listdir)
    (root / "etcd-data" / "lost+found").mkdir()
    assert start_with_defaults(root) == ""
    (root / "etcd-data" / "private" / "member").mkdir(parents=True)
    with pytest.raises(BootstrapError, match="private, which this user cannot read"):
        start_with_defaults(root)


def test_private_directory_inside_of_member_is_assumed_to_have_data(root, monkeypatch):
    def stat(path, *, original=os.stat, **options):
        if Path(path).parent.name == "snap":
            raise PermissionError
        return original(path, **options)

    with_data(root / "etcd-data", "snap/db")
    monkeypatch.setattr(os, "stat", stat)
    with pytest.raises(BootstrapError, match="etcd-data, which this user cannot read"):
        start_with_defaults(root)


def test_private_log_directory_is_assumed_to_have_data(root, monkeypatch):
    def scandir(path, original=os.scandir):
        if Path(path).name == "wal":
            raise PermissionError
        return original(path)

    with_data(root / "etcd-data")
    monkeypatch.setattr(os, "scandir", scandir)
    with pytest.raises(BootstrapError, match="etcd-data, which this user cannot read"):
        start_with_defaults(root)


@pytest.mark.parametrize("code", [errno.EIO, errno.ENOTCONN])
@pytest.mark.parametrize("failing", ["etcd-data", "member"])
def test_failing_volume_is_assumed_to_have_data_until_it_recovers(root, monkeypatch, failing, code):
    def listdir(path, original=os.listdir):
        if Path(path).name == failing:
            raise OSError(code, "imitated")
        return original(path)

    (root / "etcd-data" / "member").mkdir()
    with monkeypatch.context() as patch:
        patch.setattr(os, "listdir", listdir)
        with pytest.raises(BootstrapError, match="etcd-data, which this user cannot read"):
            start_with_defaults(root)
    assert start_with_defaults(root) == ""


def test_files_and_broken_links_on_a_volume_are_not_data(root):
    volume = root / "etcd-data"
    (volume / "notes").touch()
    (volume / "dangling").symlink_to("missing")
    (volume / "loop").symlink_to("loop")
    (volume / "other").mkdir()
    (volume / "other" / "member").touch()
    assert start_with_defaults(root) == ""


@pytest.mark.parametrize(
    ("places", "mounted", "expected"),
    [
        ([], "", "var/lib/etcd"),
        (["data/a"], "", ""),
        ([], "data", ""),
        ([], "data/a", ""),
        (["data/a", "var/lib/etcd/data/a"], "data", "var/lib/etcd"),
    ],
)
def test_relative_path_still_finds_a_volume_of_an_image_that_worked_in_the_root(
    root, monkeypatch, places, mounted, expected
):
    monkeypatch.setattr("os.path.ismount", lambda path: path == root / mounted)
    for place in places:
        with_data(root / place)
    volumes.keep_former_working_directory(Path("data/a"))
    assert Path.cwd() == root / expected


def test_working_directory_changes_only_for_a_relative_path_in_the_image(root, monkeypatch):
    home = Path.cwd()
    monkeypatch.setattr("os.path.ismount", lambda path: path == root / "data")
    volumes.keep_former_working_directory(root / "data" / "a")
    assert Path.cwd() == home
    (root / volumes.IMAGE_DATA_DIR).rmdir()
    volumes.keep_former_working_directory(Path("data/a"))
    assert Path.cwd() == home


def test_takeover_on_a_machine_finds_data_in_the_parent_and_working_directories(root, monkeypatch):
    data = with_data(root / "home" / "default.etcd")
    for working, data_dir in ((root, data / "member"), (data.parent, Path("other.etcd"))):
        monkeypatch.chdir(working)
        with pytest.raises(BootstrapError, match=f"set ETCD_DATA_DIR={data} "):
            volumes.require_no_data_elsewhere(data_dir)


def test_takeover_searches_three_visible_levels_below_its_own_directory(root):
    own = with_data(root / "chosen")
    with_data(own / ".snapshot")
    with_data(own / "a/b/c/d")
    volumes.require_no_data_elsewhere(own)
    data = with_data(own / "a/b/c")
    with pytest.raises(BootstrapError, match=f"set ETCD_DATA_DIR={data} "):
        volumes.require_no_data_elsewhere(own)


def test_takeover_assumes_data_in_a_working_directory_that_cannot_be_listed(root, monkeypatch):
    def failing(original):
        def call(path):
            if Path(path).absolute() == root / "home":
                raise OSError(errno.EIO, "imitated")
            return original(path)

        return call

    (root / "home").mkdir()
    monkeypatch.chdir(root / "home")
    with monkeypatch.context() as patch:
        for name in ("listdir", "scandir"):
            patch.setattr(os, name, failing(getattr(os, name)))
        with pytest.raises(BootstrapError, match="home, which this user cannot read"):
            volumes.require_no_data_elsewhere(root / "chosen")
    volumes.require_no_data_elsewhere(root / "chosen")
