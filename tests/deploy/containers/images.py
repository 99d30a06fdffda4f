"""Builds the images and programs that the tests need. Functions raise CalledProcessError."""

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from scripts.harness.building import run, stage
from scripts.harness.releases import ROOT
from tests.deploy.containers.docker import BITNAMI_IMAGE, ETCD_IMAGE, IMAGE, OLD_IMAGE, docker
from tests.deploy.containers.engine import HOST_NETWORK, private_engine
from tests.deploy.containers.systems import BASE, CACHE, PYTHON, build_python, build_tools

ETCD_PROGRAMS: Final = ROOT / "build" / "etcd" / "bin"

# The base of earlier releases, and that of the Containerfile
_DEBIAN_IMAGE: Final = "debian:trixie-slim"
_PYTHON_IMAGE: Final = "python:3.15-slim-trixie"
# Like the official image, this has Python in /usr/local, without bytecode. It is conda-forge's
# build, whose own libraries must not replace Debian's in other programs.
_PYTHON_IMITATION: Final = f"""FROM {_DEBIAN_IMAGE}
    COPY . /usr/local
    RUN find /usr/local -name '*.pyc' -delete && rm /etc/ld.so.conf.d/libc.conf
    CMD ["python3"]"""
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
    """Run a private engine that has imitations of the base images, and can download packages."""
    build_tools()
    with private_engine(HOST_NETWORK):
        if not docker(f"images --quiet {_DEBIAN_IMAGE}"):
            path = "ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin"
            docker(f"import --change='{path}' '{BASE}' {_DEBIAN_IMAGE}")
        if not docker(f"images --quiet {_PYTHON_IMAGE}"):
            build_python()
            build_image(_PYTHON_IMAGE, _PYTHON_IMITATION, PYTHON)
        yield


def build_images(*, is_compiled: bool) -> None:
    build_commit(IMAGE, "HEAD", is_compiled=is_compiled)
    build_commit(OLD_IMAGE, _OLD_COMMIT, is_compiled=False)
    for name, lines in _STAND_INS.items():
        text = f'FROM {_DEBIAN_IMAGE}\nCOPY etcd etcdctl /usr/local/bin/\n{lines}\nCMD ["etcd"]'
        build_image(name, text, ETCD_PROGRAMS.resolve())


def build_go_program() -> Path:
    def build() -> None:
        (directory / "go.mod").write_text("module program\n")
        run("go", "-C", directory, "get", _GO_MODULE)
        run("go", "-C", directory, "build", "-mod=mod", "-buildvcs=false", "-o", "main")

    directory = shutil.copytree(_PROGRAMS / "go", CACHE / "go", dirs_exist_ok=True)
    stage(directory, _GO_MODULE + (directory / "main.go").read_text(), build)
    return directory / "main"


def build_node_program() -> Path:
    def install() -> None:
        run("npm", "install", f"--prefix={directory}", "--ignore-scripts", _NODE_MODULE)

    directory = shutil.copytree(_PROGRAMS / "node", CACHE / "node", dirs_exist_ok=True)
    stage(directory, _NODE_MODULE, install)
    return directory / "main.mjs"


def build_commit(name: str, commit: str, *, is_compiled: bool) -> None:
    with tempfile.TemporaryDirectory() as directory:
        run("sh", "-c", 'git -C "$0" archive $1 | tar -C "$2" -x', ROOT, commit, directory)
        text = Path(directory, "Containerfile").read_text()
        build_image(
            name, text if is_compiled else text.replace("PYETCD_COMPILE=1", ""), Path(directory)
        )


def build_image(name: str, text: str, context: Path) -> None:
    CACHE.mkdir(parents=True, exist_ok=True)
    (file := CACHE / "Containerfile").write_text(text)
    run("docker", "build", "--network=host", f"--file={file}", f"--tag={name}", context)
