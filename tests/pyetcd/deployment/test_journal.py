"""The journal changes all files or none, whatever the changes and wherever it is interrupted."""

import shutil
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path
from random import Random
from typing import Any, BinaryIO

import pytest

from pyetcd.deployment import InitError, journal

pytestmark = pytest.mark.parametrize("seed", range(6))

NAMES = ("cluster.env", "admin/ca-key.pem", "node1/install.sh", "node1/tls/key.pem", "node2/env")
FILES = "pyetcd.base.system.files"
OUTPUTS = {"add node2": "added node2"}


class PowerLoss(BaseException):
    pass


class Folder:
    """Random files and random changes to them, on a disk that can lose what was not flushed."""

    def __init__(self, root: Path, seed: int) -> None:
        self.root, self.random = root, Random(seed)
        paths, draw = [root / name for name in NAMES], self.random
        self.old = {path: draw.randbytes(draw.choice((0, 9))) for path in draw.sample(paths, 3)}
        self.changes = {
            path: draw.choice((None, b"", draw.randbytes(9), draw.randbytes(9)))
            for path in draw.sample(paths, 4)
        }
        changed = self.old | self.changes
        self.new = {path: content for path, content in changed.items() if content is not None}

    def entries(self) -> dict[Path, bytes | None]:
        """Return the content of each file, and None for each directory."""
        return {path: None if path.is_dir() else path.read_bytes() for path in self.root.rglob("*")}

    def files(self) -> dict[Path, bytes]:
        return {path: content for path, content in self.entries().items() if content is not None}

    def reset(self, files: dict[Path, bytes]) -> None:
        shutil.rmtree(self.root)
        self.root.mkdir()
        for path, content in files.items():
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)

    def commit(self) -> None:
        journal.commit(self.root, self.changes, OUTPUTS)

    def recover(self) -> journal.Outputs:
        return journal.recover(self.root)

    def lose_power(self, action: Callable[[], object], steps: int) -> bool:
        """Lose power after this many renames, deletions and flushes, or after the whole action.

        Return whether the action had finished.
        """
        durable, remaining, has_finished = self.entries(), count(steps, -1), False
        flushed = set(durable.values())

        def flush_file(file: BinaryIO) -> None:
            file.flush()
            flushed.add(Path(file.name).read_bytes())

        def flush_directory(directory: Path) -> None:
            for path in [path for path in durable if path.parent == directory]:
                del durable[path]
            durable.update(item for item in self.entries().items() if item[0].parent == directory)

        def limited(operation: Callable[..., object]) -> Callable[..., object]:
            def run(*arguments: Any, **options: Any) -> object:
                if next(remaining) <= 0:
                    raise PowerLoss
                return operation(*arguments, **options)

            return run

        with pytest.MonkeyPatch.context() as patch, suppress(PowerLoss):
            for operation in (flush_file, flush_directory):
                patch.setattr(f"{FILES}.{operation.__name__}", limited(operation))
            patch.setattr(journal, "flush_directory", limited(flush_directory))
            for name in ("replace", "unlink"):
                patch.setattr(Path, name, limited(getattr(Path, name)))
            action()
            has_finished = True
        # Each directory is left either as it is, or as it was last flushed.
        current, files, directories = self.entries(), {}, [self.root]
        for directory in directories:
            for path, content in sorted(self.random.choice((durable, current)).items()):
                if path.parent == directory and content is None:
                    directories.append(path)
                elif path.parent == directory:
                    files[path] = content if content in flushed else content[: len(content) // 2]
        self.reset(files)
        return has_finished


@pytest.fixture
def folder(tmp_path: Path, seed: int) -> Folder:
    return Folder(tmp_path, seed)


@pytest.mark.sampled
def test_interrupted_change_is_completed_or_leaves_no_trace(folder: Folder) -> None:
    for steps in count():
        folder.reset(folder.old)
        if folder.lose_power(folder.commit, steps):
            break
        if folder.random.random() < 0.5:
            folder.lose_power(folder.recover, folder.random.randrange(12))
        before = folder.files()
        outputs = folder.recover()
        assert folder.files() in (folder.old, folder.new), steps
        if folder.files() != folder.old and before != folder.new:
            assert outputs == OUTPUTS
    assert folder.files() == folder.new
    assert folder.recover() == {}


@pytest.mark.slow
def test_change_of_a_killed_command_survives_a_power_loss_during_its_recovery(
    folder: Folder, monkeypatch: pytest.MonkeyPatch
) -> None:
    def kill_and_recover() -> None:
        def flush_directory(_: Path) -> None:
            if (folder.root / "admin/.journal").exists():
                raise InterruptedError

        with monkeypatch.context() as patch, suppress(InterruptedError):
            patch.setattr(f"{FILES}.flush_directory", flush_directory)
            folder.commit()
        folder.recover()

    folder.old[folder.root / "admin/kept"] = folder.new[folder.root / "admin/kept"] = b""
    for steps in count():
        folder.reset(folder.old)
        has_finished = folder.lose_power(kill_and_recover, steps)
        folder.recover()
        assert folder.files() in (folder.old, folder.new), steps
        if has_finished:
            break


@pytest.mark.sampled
def test_edit_after_an_interruption_is_never_overwritten(folder: Folder) -> None:
    refusals = 0
    for steps in count(step=2):
        folder.reset(folder.old)
        if folder.lose_power(folder.commit, steps):
            break
        edited = folder.random.choice([*folder.changes])
        folder.reset(before := folder.files() | {edited: folder.random.randbytes(9)})
        try:
            folder.recover()
        except InitError as error:
            refusals += 1
            assert f"{edited} has been edited" in str(error)  # noqa: PT017
            assert folder.files() == before
            edited.unlink()
            assert (folder.recover(), folder.files()) == (OUTPUTS, folder.new)
        else:
            assert folder.files()[edited] == before[edited]
    assert refusals


@pytest.mark.sampled
def test_only_the_owner_can_read_what_is_written(folder: Folder) -> None:
    folder.commit()
    for path, content in folder.entries().items():
        is_executable = content is None or path.suffix == ".sh"
        assert path.stat().st_mode & 0o777 == (0o700 if is_executable else 0o600), path


@pytest.mark.sampled
def test_recovery_flushes_every_directory_on_the_way_that_it_may_read(
    folder: Folder, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as killed:
        killed.setattr(Path, "unlink", lambda *_, **__: None)
        folder.commit()
    flushed: list[Path] = []
    monkeypatch.setattr(journal, "flush_directory", flushed.append)
    monkeypatch.setattr("os.access", lambda path, _: path.is_relative_to(folder.root))
    directories = {path for path, content in folder.entries().items() if content is None}
    folder.recover()
    assert {*flushed} == {folder.root, *directories}
    journal.commit(folder.root, dict.fromkeys(folder.files()), {})
    assert not (folder.root / "admin").exists()


@pytest.mark.sampled
def test_damaged_journal_changes_nothing(folder: Folder) -> None:
    folder.reset(before := folder.old | {folder.root / "admin/.journal": b"[["})
    with pytest.raises(InitError, match="is damaged"):
        folder.recover()
    assert folder.files() == before
