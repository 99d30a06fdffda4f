"""Does the work of `pyetcd.ctl.apply_restore` on a machine whose release, up to 1.8, lacks it.

The machine runs the text of `backup/fetching.py`, followed by this file. Those releases have no
hooks, so `main` replaces some of their functions, which is safe because they no longer change.
"""

import copy
import json
import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import nullcontext
from functools import partial
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import pyetcd

if TYPE_CHECKING:
    from pyetcd.backup.fetching import Disk, Job, Workspace


def _write_only_what_fits(creating: Any, disk: "Disk") -> None:
    write_files = creating.write_files

    def write_checked(storage: Any, state: Any, chunks: Iterator[bytes]) -> None:
        write_files(storage, state, disk.admit(chunks))

    creating.write_files = write_checked


def _prefer_tested_files(pool: Any, workspace: "Workspace") -> None:
    """Start from the trial's full backup if that reaches as far, even if there is a newer one."""
    plan_from: Callable[[Any, Sequence[Any]], Any] = pool.Pool.plan

    def plan(self: Any, starts: Sequence[Any]) -> Any:
        at_hand = copy.copy(self)
        at_hand.backups = {
            place: [backup for backup in held if workspace.is_tested(place, backup.name.file)]
            for place, held in self.backups.items()
        }
        best, cheap = plan_from(self, starts), plan_from(at_hand, starts)
        if cheap is None or cheap[0].reach != best[0].reach:
            return best
        whole, location = cheap
        # The other locations need only supply the changes that this one lacks.
        own = pool.plan_restore(self.history, self.changes[location], [whole.backup])
        rest = [file for file in whole.changes if file.last.index > own.reach.index]
        return whole._replace(changes=own.changes + rest), location

    pool.Pool.plan = plan


def _read_later_users_by_page(undone: Any) -> None:
    """List the undone changes to users without fetching the whole of a later backup."""
    from pyetcd.base.bbolt import Database

    last_users = undone._last_users

    def by_page(branches: Any, history: Any) -> Any:
        read, newest = branches.location.read, history[-1]
        database = Database(partial(read, newest.name.file), newest.size)
        location = SimpleNamespace(read=read, local_copy=lambda _: nullcontext(database))
        try:
            return last_users(SimpleNamespace(location=location, chain=branches.chain), history)
        except (TypeError, LookupError) as error:  # No checksum has covered these pages.
            raise ValueError(f"{newest.name.file} is damaged: {error}") from None

    undone._last_users, undone.open_snapshot_file = by_page, nullcontext


def main(job: "Job", arguments: list[str]) -> None:
    # Releases up to 1.5 have another layout, and do not plan their restores.
    has_plans = os.path.isdir(Path(pyetcd.__file__).with_name("backup"))
    package = "pyetcd.backup" if has_plans else "pyetcd.maintenance"
    location: Any = import_module(f"{package}.archive.location")
    workspace = Workspace(job, location.open_location)
    location.open_location = workspace.open_location
    _write_only_what_fits(import_module(f"{package}.creating"), workspace.disk)
    if has_plans:
        _prefer_tested_files(import_module("pyetcd.backup.archive.pool"), workspace)
        _read_later_users_by_page(import_module("pyetcd.backup.archive.undone"))
    sys.argv = ["pyetcdctl", "snapshot", "restore", *arguments, *workspace.arguments]
    import_module("pyetcd.ctl.main").main()


if __name__ == "__main__":
    main(json.loads(sys.argv[1]), sys.argv[2:])
