"""Builds the images and programs that the cases need. Functions raise CalledProcessError."""

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from scripts.containers.docker import BITNAMI_IMAGE, ETCD_IMAGE, IMAGE, OLD_IMAGE, docker
from scripts.containers.engine import HOST_NETWORK, private_engine
from scripts.containers.systems import BASE, CACHE, build_tools
from scripts.harness.building import run, stage
from scripts.harness.releases import ROOT

BASE_IMAGE: Final = "debian:trixie-slim"
GO_PROGRAM: Final = CACHE / "go" / "main"
NODE_PROGRAM: Final = CACHE / "node" / "main.mjs"

# The last release whose image had another layout
_OLD_COMMIT: Final = "ad28bd73"
_GO_MODULE: Final = "github.com/testcontainers/testcontainers-go/modules/etcd@v0.40.0"
_NODE_MODULE: Final = "@testcontainers/etcd@12.1.0"
_PROGRAMS: Final = Path(__file__).with_name("testcontainers")
_STAND_INS: Final = {
    ETCD_IMAGE: "WORKDIR /var/lib/etcd",
    BITNAMI_IMAGE: """RUN mkdir -p /bitnami/etcd/data && chmod -R g+rwX /bitnami/etcd
        ENV ETCD_DATA_DIR=/bitnami/etcd/data
        USER 1001""",
}


@contextmanager
def private_builder() -> Iterator[None]:
    """Run a private engine that has the base image, and can download packages."""
    build_tools()
    with private_engine(HOST_NETWORK):
        if not docker(f"images --quiet {BASE_IMAGE}"):
            path = "ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin"
            docker(f"import --change='{path}' '{BASE}' {BASE_IMAGE}")
        yield


def build_images(*, is_compiled: bool) -> None:
    build_commit(IMAGE, "HEAD", is_compiled=is_compiled)
    build_commit(OLD_IMAGE, _OLD_COMMIT, is_compiled=False)
    for name, lines in _STAND_INS.items():
        text = f'FROM {BASE_IMAGE}\nCOPY etcd etcdctl /usr/local/bin/\n{lines}\nCMD ["etcd"]'
        build_image(name, text, (ROOT / "build" / "etcd" / "bin").resolve())


def build_go_program() -> None:
    def build() -> None:
        directory = shutil.copytree(_PROGRAMS / "go", GO_PROGRAM.parent, dirs_exist_ok=True)
        (directory / "go.mod").write_text("module program\n")
        run("go", "-C", directory, "get", _GO_MODULE)
        run("go", "-C", directory, "build", "-mod=mod", "-buildvcs=false", "-o", GO_PROGRAM)

    stage(GO_PROGRAM.parent, _GO_MODULE + (_PROGRAMS / "go" / "main.go").read_text(), build)


def build_node_program() -> None:
    def install() -> None:
        run("npm", "install", f"--prefix={directory}", "--ignore-scripts", _NODE_MODULE)

    directory = shutil.copytree(_PROGRAMS / "node", NODE_PROGRAM.parent, dirs_exist_ok=True)
    stage(directory, _NODE_MODULE, install)


def build_commit(name: str, commit: str, *, is_compiled: bool) -> None:
    with tempfile.TemporaryDirectory() as directory:
        run("sh", "-c", 'git -C "$0" archive $1 | tar -C "$2" -x', ROOT, commit, directory)
        text = Path(directory, "Containerfile").read_text()
        build_image(
            name, text if is_compiled else text.replace("PYETCD_COMPILE=1", ""), Path(directory)
        )


def build_image(name: str, text: str, context: Path) -> None:
    print(f"building the image {name}", flush=True)
    CACHE.mkdir(parents=True, exist_ok=True)
    (file := CACHE / "Containerfile").write_text(text)
    run("docker", "build", "--network=host", f"--file={file}", f"--tag={name}", context)
