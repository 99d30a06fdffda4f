"""The manual's examples for the Python client pass mypy and pyright."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.harness.page import blocks
from tests.docs.manual import ROOT

pytestmark = pytest.mark.slow

PAGES = (
    *("README.md", "docs/use/python-client.md", "docs/use/locks.md"),
    *("docs/use/python-etcd3.md", "docs/use/embedding.md"),
)
# What the manual describes only in prose
PROSE = """
from pyetcd.client import AsyncClient, Client, Get

@Client().lock("name")
def blocking(number: int) -> bytes:
    return Client().with_deadline(2).get_value(b"key")

@AsyncClient().lock("name")
async def asynchronous() -> None:
    await AsyncClient().txn([], [Get(b"key")])

value: bytes = blocking(1)
"""
CHECKERS = {
    "mypy": ["mypy", "--config-file=", "--check-untyped-defs", "--follow-imports=silent"],
    "pyright": ["pyright", f"--pythonpath={sys.executable}"],
}


@pytest.mark.parametrize("checker", ["mypy", pytest.param("pyright", marks=pytest.mark.extended)])
def test_examples_have_no_type_errors(checker: str, tmp_path: Path, tmp_path_factory) -> None:
    (tmp_path / "prose.py").write_text(PROSE)
    for page in PAGES:
        for block in blocks((ROOT / page).read_text()):
            if block.language == "python" and "from pyetcd.client" in block.text:
                name = f"{Path(page).stem.replace('-', '_')}_line_{block.line}.py"
                (tmp_path / name).write_text(block.text)
    assert len([*tmp_path.iterdir()]) > 10
    tools = tmp_path_factory.mktemp("tools")
    if checker == "pyright":
        install = ["pip", "install", "--quiet", f"--target={tools}", "pyright[nodejs]==1.1.414"]
        subprocess.run([sys.executable, "-m", *install], check=True)
    environment = os.environ | {"MYPYPATH": str(ROOT), "PYTHONPATH": f"{ROOT}:{tools}"}
    command = [sys.executable, "-m", *CHECKERS[checker], "."]
    result = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr
