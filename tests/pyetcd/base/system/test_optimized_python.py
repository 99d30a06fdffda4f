"""Servers run under `python -O`, with their assertions enabled."""

import subprocess
import sys
from pathlib import Path

import pytest

from scripts.harness.processes import free_port

PROGRAM = """
import asyncio, dis, sys
import pyetcd.testing, raft
from pyetcd.v2.store import tree
from raft.objects import Counter, Objects

async def main(url):
    async with raft.Server(1, Objects(), "server", url, founders={1: url}) as server:
        print(await Counter(server, "c").add(5))
        try:
            server._run.node.core.compact(1000)
        except AssertionError:
            print("raft checks")

def asserts(code):
    inner = [constant for constant in code.co_consts if hasattr(constant, "co_code")]
    return "AssertionError" in dis.Bytecode(code).dis().replace("ASSERTION_ERROR", "AssertionError"
    ) or any(map(asserts, inner))

asyncio.run(main(sys.argv[1]))
with pyetcd.testing.Server() as etcd:
    print(etcd.client.put("k", "v"))
if not tree.__file__.endswith(".py") or asserts(tree.__loader__.get_code(tree.__name__)):
    print("pyetcd checks")
assert False, "the program itself stays optimized"
"""


@pytest.mark.slow
def test_servers_keep_their_assertions(tmp_path: Path) -> None:
    command = [sys.executable, "-OO", "-c", PROGRAM, f"http://127.0.0.1:{free_port()}"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines() == ["5", "raft checks", "2", "pyetcd checks"]
