"""The archive's launcher and its checks of binaries. `make test-archive` tests a real archive."""

import shutil
import subprocess
from pathlib import Path

import pytest
import trustme

from scripts.archive import BuildError, binaries, certifi
from scripts.archive.contents import add_command
from tests.support.platforms import needs_linux

pytestmark = needs_linux("the archive")
needs_gcc = pytest.mark.skipif(not shutil.which("gcc"), reason="needs gcc")


@pytest.fixture
def home(tmp_path: Path) -> Path:
    """An unpacked archive whose interpreter only prints its arguments."""
    home = tmp_path / "an archive"
    (home / "bin").mkdir(parents=True)
    (home / "bin/python").write_text('#!/bin/sh\nprintf "%s\\n" "$@"\n')
    (home / "bin/python").chmod(0o755)
    add_command(home, "etcd", "module", "main")
    return home


@pytest.mark.parametrize(
    "command", ["./link", "current/etcd", "current/bin/etcd", "cd ./current; sh etcd", "etcd"]
)
def test_command_finds_its_real_directory(home: Path, tmp_path: Path, command: str) -> None:
    (tmp_path / "current").symlink_to(home)
    (tmp_path / "link").symlink_to("current/bin/etcd")
    line = f"export CDPATH=. PATH=current:$PATH; {command} 'two words' ''"
    output = subprocess.check_output(["sh", "-c", line], cwd=tmp_path, text=True)
    assert output.splitlines() == ["-I", "-B", f"{home}/libexec/etcd", "two words", ""]


def test_copied_command_says_to_link_it(home: Path, tmp_path: Path) -> None:
    done = subprocess.run([shutil.copy(home / "etcd", tmp_path)], capture_output=True, text=True)
    assert done.returncode == 127
    assert f"ln -sf DIRECTORY/etcd {tmp_path}/etcd" in done.stderr


def link(library: Path, source: str, *options: object) -> Path:
    library.parent.mkdir(parents=True, exist_ok=True)
    command = ["gcc", "-shared", "-fPIC", f"-Wl,-soname,{library.name}", "-o", library]
    subprocess.run([*command, "-xc", "-", "-xnone", *options], input=source.encode(), check=True)
    return library


@needs_gcc
@pytest.mark.slow
def test_binary_may_need_glibc_up_to_2_28(tmp_path: Path) -> None:
    binaries.check_glibc(link(tmp_path / "old.so", "int statx(); void *needs = statx;"))
    with pytest.raises(BuildError, match=r"needs glibc 2\.29"):
        binaries.check_glibc(link(tmp_path / "new.so", "int getcpu(); void *needs = getcpu;"))


@needs_gcc
@pytest.mark.slow
def test_libraries_of_libraries_are_added_or_reported(tmp_path: Path) -> None:
    inner = link(tmp_path / "libinner.so", "int inner;")
    outer = link(tmp_path / "libouter.so", "extern int inner; void *outer = &inner;", inner)
    module = link(tmp_path / "root/lib/module.so", "extern int outer; void *needs = &outer;", outer)
    with pytest.raises(BuildError, match=r"needs libouter\.so"):
        binaries.add_libraries(tmp_path / "root", tmp_path / "empty")
    binaries.add_libraries(tmp_path / "root", tmp_path)
    assert {path.name for path in module.parent.iterdir()} == {inner.name, outer.name, module.name}


@pytest.mark.parametrize("count", [0, 2])
def test_directory_of_cas_becomes_a_file(tmp_path: Path, monkeypatch, count: int) -> None:
    for number in range(count):
        trustme.CA().cert_pem.write_to_path(tmp_path / f"{number:08}.0")
    monkeypatch.setenv("SSL_CERT_DIR", f"{tmp_path}:{tmp_path}/missing")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "missing"))
    content = Path(certifi.where.__wrapped__()).read_text()
    assert content.count("BEGIN CERTIFICATE") == count
