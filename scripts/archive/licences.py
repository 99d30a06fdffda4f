"""Lists the archive's components, and collects their licences."""

import json
import re
import shutil
from collections.abc import Iterator
from importlib.metadata import distributions
from pathlib import Path
from typing import Any, Final, NamedTuple

from scripts.archive import BuildError

_LICENCE: Final = re.compile("licen[cs]e|copying|notice", re.IGNORECASE)


class Component(NamedTuple):
    name: str
    version: str
    origin: str
    licences: list[Path]


def add_licences(root: Path, environment: Path, site_packages: Path) -> None:
    lines = []
    for component in sorted([*_from_conda(root, environment), *_from_wheels(site_packages)]):
        if not component.licences:
            raise BuildError(f"found no licence of {component.name}")
        folder = root / "licenses" / component.name
        folder.mkdir(parents=True)
        for path in component.licences:
            # A component may include others, whose licence files have the same name.
            is_taken = (folder / path.name).exists()
            name = f"{path.parent.name}-{path.name}" if is_taken else path.name
            shutil.copyfile(path, folder / name)
        lines.append(f"{component.name} {component.version} ({component.origin})\n")
    (root / "COMPONENTS").write_text("".join(lines), "utf-8")


def _from_conda(root: Path, environment: Path) -> Iterator[Component]:
    records = [json.loads(path.read_bytes()) for path in environment.glob("conda-meta/*.json")]
    for record in records:
        if not any((root / name).is_file() for name in record["files"]):
            continue
        licences = _packaged_licences(record)
        licences += [environment / name for name in record["files"] if "share/licenses/" in name]
        if record["license"].startswith("GPL-3.0"):
            # GCC's runtime brings only its exception to the GPL. The linker has the full text.
            (linker,) = (other for other in records if other["name"].startswith("ld_impl"))
            licences += [path for path in _packaged_licences(linker) if path.name == "COPYING3"]
        yield Component(record["name"], record["version"], "conda-forge", licences)


def _packaged_licences(record: dict[str, Any]) -> list[Path]:
    folder = Path(record["extracted_package_dir"], "info", "licenses")
    return sorted(path for path in folder.rglob("*") if path.is_file())


def _from_wheels(site_packages: Path) -> Iterator[Component]:
    for found in distributions(path=[str(site_packages)]):
        metadata = [file for file in found.files or () if file.parts[0].endswith(".dist-info")]
        licences = [site_packages / file for file in metadata if _LICENCE.search(str(file))]
        yield Component(found.name, found.version, "wheel", licences)
