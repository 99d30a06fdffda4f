"""Short commands of pyetcdctl do not import what takes most of the time of others."""

import os
import subprocess
import sys

import pytest

from pyetcd.ctl.commands import Commands
from pyetcd.ctl.main import pyetcdctl
from pyetcd.testing import Server

PROGRAM = """
import sys
from pyetcd.ctl.main import run
code = run(sys.argv[1:])
print(*sys.modules, file=sys.stderr)
sys.exit(code)
"""
HEAVY = {"aiohttp", "asyncio", "cryptography", "dns", "http", "logging", "raft", "ssl"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("api", "words"),
    [
        ("3", "put a 1"),
        ("3", "get a"),
        ("3", "del a"),
        ("3", "get"),  # an error
        ("3", "history a"),
        ("3", "--help"),
        ("2", "set a 1"),
        ("2", "get a"),
        ("2", "ls"),
        ("2", "rm a"),
        ("2", "member list"),
    ],
)
def test_short_command_imports_no_heavy_module(etcd: Server, api: str, words: str) -> None:
    etcd.client.put("a", "1")
    loaded = modules_of(words, ETCDCTL_API=api, ETCDCTL_ENDPOINTS=etcd.url)
    assert not HEAVY & loaded


def test_help_has_the_first_sentence_of_each_command() -> None:
    commands = pyetcdctl.commands
    assert isinstance(commands, Commands)
    assert commands.lines == {
        name: "" if command.hidden else command.get_short_help_str(80)
        for name, command in commands.items()
    }


def modules_of(words: str, **environment: str) -> set[str]:
    """Run a command, and return the modules that it has imported."""
    ended = subprocess.run(
        [sys.executable, "-c", PROGRAM, *words.split()],
        env={**os.environ, **environment},
        capture_output=True,
        text=True,
    )
    loaded = set(ended.stderr.split())
    assert "pyetcd.ctl.settings" in loaded
    return loaded
