"""What a program needs that uses only `raft`."""

import subprocess
import sys

import pytest

PROGRAM = """
import sys
sys.modules["zlib_ng"] = None  # optional
before = set(sys.modules)
import raft, raft.lab, raft.sim, raft.testing
names = {name.partition(".")[0] for name in set(sys.modules) - before}
print(*sorted(name for name in names - set(sys.stdlib_module_names) if name[0] != "_"))
"""


@pytest.mark.slow
def test_raft_has_few_dependencies() -> None:
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True)
    # `raft__mypyc` has the compiled modules of a wheel.
    others = {"cython_runtime", "msgpack", "mypy_extensions", "raft", "raft__mypyc"}
    assert done.stderr == ""
    assert {"msgpack", "raft"} <= set(done.stdout.split()) <= others


@pytest.mark.slow
def test_raft_runs_on_a_python_without_the_optional_compression_modules() -> None:
    program = """
import sys
sys.modules["_bz2"] = sys.modules["_lzma"] = sys.modules["bz2"] = sys.modules["lzma"] = None
from raft import Server
from raft.server.divergence.state_digest import StateDigester
StateDigester().add([b"BZh9", b"\\xfd7zXZ"])
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.slow
def test_checksums_work_without_zlib_ng() -> None:
    program = """
import sys
sys.modules["zlib_ng"] = None
from raft.storage.checksum import crc32
print(hex(crc32(b"123456789")))
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "0xcbf43926\n"
