"""Packs the archive's directory, with checksums of its files and of the result."""

import hashlib
import platform
import subprocess
from pathlib import Path


def pack(root: Path, directory: Path) -> Path:
    """Write the archive and its `.sha256` file to a directory, and return the archive's path."""
    (root / "PLATFORM").write_text(f"{platform.machine()}\n", "utf-8")
    files = [path for path in sorted(root.rglob("*")) if path.is_file() and not path.is_symlink()]
    _write_checksums(root / "SHA256SUMS", files)
    entries = sorted(root.iterdir(), key=lambda path: (path.name != "PLATFORM", path.name))
    directory.mkdir(parents=True, exist_ok=True)
    archive = directory / f"{root.name}.tar.gz"
    options = "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mode=a+rX,go-w"
    names = [entry.relative_to(root.parent) for entry in entries]
    subprocess.run(["tar", "-czf", archive, *options, "-C", root.parent, *names], check=True)
    _write_checksums(directory / f"{archive.name}.sha256", [archive])
    return archive


def _write_checksums(target: Path, files: list[Path]) -> None:
    with target.open("w", encoding="utf-8") as output:
        for path in files:
            digest = hashlib.sha256(path.read_bytes()).hexdigest()
            print(f"{digest}  {path.relative_to(target.parent)}", file=output)
