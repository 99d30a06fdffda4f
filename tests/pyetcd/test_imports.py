"""A start consists mostly of imports, so a member does not import what only other programs use."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

import pyetcd
import raft
from scripts.harness.processes import free_port

PROGRAM = """
import asyncio, sys
import pyetcd.cli
from pyetcd.embed import Server

async def main():
    async with Server(*sys.argv[1:]):
        print(*sys.modules)

asyncio.run(main())
"""
OTHERS = {
    "aiohttp",
    "click",
    "cryptography",
    "dns",
    "jwt",
    "prometheus_client",
    "pickle",
    "pyetcd.client.endpoints",
    "pyetcd.ctl",
    "pyetcd.backup.archive",
    "pyetcd.backup.backup",
    "pyetcd.proxy",
    "pyetcd.testing",
    "raft.server.server",
    "raft.sim",
    "shutil",
    "statistics",
    "yaml",
    "yarl",
}


@pytest.mark.slow
def test_member_imports_no_modules_of_other_commands(tmp_path: Path) -> None:
    url, peer_url = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    flags = [
        f"-data-dir={tmp_path / 'a'}",
        f"-listen-client-urls={url}",
        f"-advertise-client-urls={url}",
        f"-listen-peer-urls={peer_url}",
        f"-initial-advertise-peer-urls={peer_url}",
        f"-initial-cluster=default={peer_url}",
    ]
    command = [sys.executable, "-c", PROGRAM, *flags]
    loaded = set(subprocess.run(command, stdout=subprocess.PIPE, text=True).stdout.split())
    assert "pyetcd.member" in loaded
    assert loaded & OTHERS == set()


@pytest.mark.slow
def test_product_uses_no_standard_library_http_client() -> None:
    """It has `pyetcd.client.http`. import-linter rejects the clients of other libraries."""
    imports = re.compile(
        r"^ *(import|from) (urllib(\.| import .*)request|http(\.| import .*)client)\b", re.MULTILINE
    )
    files = [path for package in (pyetcd, raft) for path in Path(package.__path__[0]).rglob("*.py")]
    assert [path for path in files if imports.search(path.read_text(encoding="utf-8"))] == []
