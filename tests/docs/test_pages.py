"""The README is true, and the manual follows its own rules."""

import re
from collections.abc import Callable

import pytest

from pyetcd.testing import Server
from pyetcd.version import VERSION
from scripts.harness.page import Reader, blocks, manual_page
from tests.docs.manual import README, ROOT, shell

pytestmark = pytest.mark.timeout(240)


@pytest.mark.slow
def test_readme_commands_print_the_documented_output(laptop_reader: Reader) -> None:
    # Without make, because it could install into the checkout's environment.
    page, members = README.partition("## Quick start")[2].split("## Start three members")
    laptop_reader.read(shell("# In terminal 1:\npyetcd playground"))
    laptop_reader.read("```text\n# Output in terminal 1:\nThe cluster is ready…\n```\n")
    page = page.replace(". .venv/bin/activate\n", "")
    page = re.sub(r"\nmake (kill|start) MEMBER=", r"\npyetcd playground \1 ", page)
    laptop_reader.read(page, alone=True)
    # The cache would hide that the example cannot reach another member.
    laptop_reader.read(shell("pyetcd playground kill infra0; rm -f settings-cache.json"))
    example = next(block.text for block in blocks(page) if block.language == "python")
    laptop_reader.read(f"```python\n{example}```\n", alone=True)
    laptop_reader.read(f"Press Ctrl-C in terminal 1\n```python\n{example}```\n", alone=True)
    laptop_reader.read(members)
    prose = " ".join(members.split())
    crash, only_one = re.search("To try a crash, run `(.*?)`.*?`(.*?)`", prose).groups()
    laptop_reader.read(shell(f"{crash}; wait $(cat node3.pid) || true"))
    laptop_reader.read(members.replace("for n in 1 2 3", only_one))
    stop = re.search("Stop them with `(.*?)`", prose)[1]
    laptop_reader.read(shell(f"{stop}; wait"))


def test_shell_blocks_can_be_pasted_on_a_mac() -> None:
    """An interactive zsh has no comments, and macOS has only one loopback address."""
    for path in (ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("raft/**/*.md")):
        for text in re.findall(r"(?ms)^```sh\n(.*?)^```$", path.read_text()):
            assert not re.findall(r"(?<!\S)# .*|jobs -p|127\.0\.0\.(?!1\b).*", text), path.name


def test_readme_example_test_passes(etcd: Server) -> None:
    names: dict[str, Callable[[Server], None]] = {}
    exec(next(block.text for block in blocks(README) if "def test_" in block.text), names)
    names["test_session_expires"](etcd)


@pytest.mark.slow
def test_commands_of_every_page_are_covered_by_a_test() -> None:
    tests = "\n".join(path.read_text() for path in (ROOT / "tests").rglob("*.py"))
    for path in (ROOT / "docs").rglob("*.md"):
        if any(block.language in ("sh", "python") for block in blocks(path.read_text())):
            assert f'"{path.name}"' in tests, f"no test runs the commands of {path.name}"


def test_only_upgrade_instructions_mention_earlier_releases() -> None:
    earlier = rf"(?!{re.escape(VERSION)})[01]\.\d"
    release = re.compile(rf"(?:[Rr]eleases?|pyetcd|newer than|older than)\s+{earlier}")
    for path in (ROOT / "docs").rglob("*.md"):
        if path.name != "upgrades.md":
            assert not release.search(path.read_text()), path.name


def test_index_links_to_every_page() -> None:
    index = manual_page("index.md")
    pages = {str(path.relative_to(ROOT / "docs")) for path in (ROOT / "docs").rglob("*.md")}
    assert {page for page in pages if f"({page})" not in index} == {"index.md"}
