"""Starts the lab. Run `python -m raft.lab help`.

The lab patches methods in `raft`, which compiled classes do not allow. If the installed modules are
compiled, this file re-executes itself as a script and loads the sources instead.
"""

import os
import sys
from collections.abc import Sequence
from importlib.machinery import SOURCE_SUFFIXES, FileFinder, ModuleSpec, SourceFileLoader
from pathlib import Path
from types import ModuleType


class _Sources:
    """An import hook that loads the modules of `raft` from source, ignoring compiled versions."""

    @staticmethod
    def find_spec(
        name: str, path: Sequence[str] | None = None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return a module's spec, or None if the module is not part of `raft`."""
        if name.partition(".")[0] != "raft":
            return None
        (folder,) = path or [str(Path(__file__).resolve().parents[2])]
        return FileFinder(folder, (SourceFileLoader, SOURCE_SUFFIXES)).find_spec(name)


if __name__ == "__main__":
    if __package__:
        from raft.consensus import core

        if not core.__file__.endswith((".py", ".pyc")):
            os.execv(sys.executable, [sys.executable, __file__, *sys.argv[1:]])
    else:
        sys.meta_path.insert(0, _Sources)
    from raft.lab.prompt import main

    sys.exit(main(sys.argv[1:]))
