"""The examples in the previous release's manual still run, and print what that manual shows.

This covers the pages that programs and scripts are written from.
"""

import re
import subprocess
from pathlib import Path

import pytest
import trustme

from scripts.harness.page import Reader, blocks
from scripts.harness.releases import PREVIOUS, RELEASES
from tests.docs.manual import LOCAL_CLUSTER, ROOT, SECURE, SERVER, WITH_SETTINGS, shell
from tests.raft.server.certificates import issue

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]

PYTEST = "python -m pytest -q -p no:asyncio -p pyetcd.pytest_plugin"
# The deliberate changes, as old and new text. The changelog has the upgrade step for each.
CHANGED: dict[str, str] = {}


def show(path: str) -> str:
    """Return a file of the previous release, or the listing of a folder."""
    command = ["git", "-C", str(ROOT), "show", f"{RELEASES[PREVIOUS]}:{path}"]
    found = subprocess.run(command, capture_output=True, text=True, check=False)
    return found.stdout or pytest.skip(f"git lacks {path} of release {PREVIOUS}")


def page_of(*paths: str) -> str:
    """Return pages with `CHANGED` applied, less what needs an installation or a secure cluster."""
    page = re.sub(r"(?m)^(pip install|pytest) .*$", "true", "".join(map(show, paths)))
    page = SECURE.sub("", page)
    for old, new in CHANGED.items():
        page = page.replace(old, new)
    return page


def python_blocks(page: str) -> list[str]:
    return [block.text for block in blocks(page) if block.language == "python"]


@pytest.mark.parametrize("path", ["use/pyetcdctl.md", "use/settings.md", "reference/v2-api.md"])
def test_examples_on_one_server_work(path: str, reader: Reader) -> None:
    # That block is an excerpt of a program that needs nginx.
    page = re.sub(r"(?s)```python\ndef apply\(.*?```\n", "", page_of(f"docs/{path}"))
    reader.read(SERVER + page, alone=True)


def test_python_examples_work(reader: Reader) -> None:
    names = ("python-client.md", "python-etcd3.md", "embedding.md", "locks.md")
    reader.read(LOCAL_CLUSTER + page_of(*(f"docs/use/{name}" for name in names)), alone=True)


def test_examples_of_tests_pass(reader: Reader, tmp_path: Path) -> None:
    page = page_of("docs/use/testing.md")
    (section,) = WITH_SETTINGS.findall(page)
    application, options, tests = (block.text for block in blocks(section))
    (shop := tmp_path / "shop").mkdir()
    (shop / "shop.py").write_text(application)
    (shop / "pytest.ini").write_text(options)
    (shop / "settings.toml").write_text('greeting = "Hello"\n')
    (shop / "checks.py").write_text(tests)
    reader.read(shell(f"(cd shop && {PYTEST} checks.py)"))
    for number, text in enumerate(python_blocks(page.replace(section, ""))):
        (tmp_path / f"test_{number or 'config'}.py").write_text(text)
    reader.read(shell(PYTEST))


def test_raft_examples_work(reader: Reader, tmp_path: Path) -> None:
    issue(trustme.CA(), tmp_path)
    page = page_of("raft/README.md")
    (tmp_path / "examples").mkdir()
    for program in re.findall(r"(?m)^\w+\.py$", show("examples")):
        source = show(f"examples/{program}")
        (tmp_path / "examples" / program).write_text(source)
        for text in python_blocks(page):
            if text.strip("\n") in source:
                page = page.replace(text, "")
    reader.read(re.sub(r"```text\n.*passed.*\n```\n", "", page))
