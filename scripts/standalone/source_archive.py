"""A Hatch build hook for the source archive of a distribution with files outside its directory.

The archive has each file at its path in the wheel, and a pyproject.toml that takes it from there.
"""

import re
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class SourceArchive(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        root = Path(self.root)
        files = self.metadata.hatch.build_targets["wheel"]["force-include"]
        settings = (root / "pyproject.toml").read_text("utf-8")
        for source, target in files.items():
            settings = settings.replace(f'"{source}" = "{target}"', f'"{target}" = "{target}"')
        settings = re.sub(r"\[tool.hatch.build.targets.sdist]\n(.+\n)*", "", settings)
        self._temporary = TemporaryDirectory()
        generated = Path(self._temporary.name, "pyproject.toml")
        generated.write_text(settings, "utf-8")
        included = {str(generated): "pyproject.toml", str((root / "LICENSE").resolve()): "LICENSE"}
        for source, target in files.items():
            included |= _expand((root / source).resolve(), target)
        build_data["force_include"] = included

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self._temporary.cleanup()


def _expand(source: Path, target: str) -> dict[str, str]:
    """Map a file or a directory's entries, except for links, which would leave the archive."""
    if not source.is_dir():
        return {str(source): target}
    return {
        str(path): f"{target}/{path.name}"
        for path in source.iterdir()
        if not path.is_symlink() and path.name not in ("__pycache__", "dist")
    }
