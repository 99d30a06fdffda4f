"""Builds the images for the node from the Containerfile. Functions raise CalledProcessError."""

from typing import Final

from scripts.harness.building import run, stage
from scripts.harness.releases import PREVIOUS, RELEASES, ROOT
from tests.deploy.containers.images import build_commit, build_image, private_builder
from tests.deploy.containers.systems import CACHE, TOOLS, build_tools

ARCHIVE: Final = CACHE / "kubernetes-images.tar"
# The name in the manual
IMAGE: Final = "registry.example.com/pyetcd:TAG"
OLD_IMAGE: Final = "registry.example.com/pyetcd:1.8.0"
OLD_COMMIT: Final = RELEASES[PREVIOUS]

_PAUSE_IMAGE: Final = "registry.example.com/pause:1"
_PAUSE: Final = 'FROM scratch\nCOPY catatonit /\nENTRYPOINT ["/catatonit", "-P"]'
_SOURCES: Final = (
    *("Containerfile", "pyetcd", "raft", "pyproject.toml", "setup.py"),
    *("scripts/compiler", "scripts/container.sh"),
)


def build() -> None:
    """Bring `ARCHIVE` up to date with the last commit. The images are not compiled."""
    build_tools()
    stage(ARCHIVE, OLD_COMMIT + run("git", "-C", ROOT, "ls-tree", "HEAD", *_SOURCES), _build)


def _build() -> None:
    with private_builder():
        build_commit(OLD_IMAGE, OLD_COMMIT, is_compiled=False)
        build_commit(IMAGE, "HEAD", is_compiled=False)
        build_image(_PAUSE_IMAGE, _PAUSE, TOOLS / "usr/bin")
        run("docker", "save", f"--output={ARCHIVE}", IMAGE, OLD_IMAGE, _PAUSE_IMAGE)
