"""Keeps the assertions of a package enabled under `python -O`.

Assertions stop a server before a corrupt state reaches its disk or its peers, so they must not
depend on how the host program is started. Modules compiled with mypyc always keep theirs.
"""

import logging
import os
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import cache_from_source
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any

log = logging.getLogger(__name__)


def keep_assertions(package: str) -> None:
    """Make future imports of the modules in `package` behave as if `-O` were not set."""
    if not sys.flags.optimize:
        return
    source = Path(sys.modules[package].__file__ or "")
    if source.suffix == ".py" and os.path.isfile(source):
        sys.meta_path.insert(0, _Finder(package))
    else:
        log.warning(
            "python -O disables the safety checks of %s, because its source files are not "
            "installed; run or bundle this program without -O",
            package,
        )


class _Finder:
    """An import hook that lets the other finders locate a module, then replaces its loader."""

    def __init__(self, package: str) -> None:
        self._prefix = f"{package}."

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if not name.startswith(self._prefix):
            return None
        for finder in sys.meta_path:
            if finder is not self and (spec := finder.find_spec(name, path, target)) is not None:
                if type(spec.loader) is SourceFileLoader:
                    spec.loader = _Loader(name, spec.loader.path)
                return spec
        return None


class _Loader(SourceFileLoader):
    """A loader that compiles without optimization and uses the unoptimized bytecode cache."""

    def source_to_code(self, data: Any, path: Any, *_: Any, **__: Any) -> CodeType:  # type: ignore[override]
        code: CodeType = compile(data, path, "exec", dont_inherit=True, optimize=0)
        return code

    def get_data(self, path: str) -> bytes:
        return super().get_data(self._redirect(path))

    def set_data(self, path: str, data: Any, **options: Any) -> None:
        super().set_data(self._redirect(path), data, **options)

    def _redirect(self, path: str) -> str:
        is_cache = path == cache_from_source(self.path)
        return cache_from_source(self.path, optimization="") if is_cache else path
