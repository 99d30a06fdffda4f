"""The pages about Raft are true: sessions print what they show, and links lead to the code."""

import io
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from raft.lab.drawing import Paper
from raft.lab.exercise.mistakes import SECTIONS as SECTIONS_OF_RULES
from raft.lab.mutants import MUTANTS
from raft.lab.prompt import PROMPT
from raft.lab.session import Session
from scripts.harness.page import blocks, missing_lines

LAB = Path(__file__).parents[3] / "raft" / "lab"
PAGES = [LAB / "learn-raft.md", LAB / "more-raft.md"]
TEXT = "\n".join(page.read_text() for page in PAGES)
SECTIONS = TEXT.split("\n## ")

each_page = pytest.mark.parametrize("path", PAGES, ids=lambda path: path.stem)


@pytest.fixture
def session(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Session]:
    monkeypatch.setenv("COLUMNS", "100")
    monkeypatch.chdir(tmp_path)
    session = Session(Paper(io.StringIO()))
    yield session
    session.close()


@each_page
def test_sessions_print_what_the_page_shows(session: Session, path: Path, *, rewrite: bool) -> None:
    def repeat(block: re.Match[str]) -> str:
        lines = []
        for line in block[1].splitlines():
            if line.startswith(PROMPT):
                lines += [line, *session.execute(line.removeprefix(PROMPT))]
        return "\n".join(["```raft", *lines, "```"])

    page = path.read_text()
    actual = re.sub(r"^```raft\n(.*?)^```$", repeat, page, flags=re.MULTILINE | re.DOTALL)
    if rewrite:
        path.write_text(actual)
    assert path.read_text() == actual


def test_commands_without_documented_output_still_run(session: Session) -> None:
    lines = re.findall("^    (.*)$", re.sub("^```.*?^```$", "", TEXT, flags=re.M | re.S), re.M)
    commands = [line for line in lines if not line.startswith((".", "python"))]
    assert len(commands) >= 19
    for command in commands:
        assert list(session.execute(command)), command


@pytest.mark.slow
@pytest.mark.sources_only(reason="removes rules")
@pytest.mark.parametrize("section", SECTIONS, ids=lambda text: text.partition("\n")[0][:40])
def test_commands_print_what_the_page_shows(session: Session, section: str) -> None:
    printed = ""
    for block in blocks(section):
        if block.language == "sh":
            command = block.text.removeprefix("python -m raft.lab ")
            printed = "\n".join(session.execute(command.strip()))
        elif block.language == "text" and printed:
            assert missing_lines(block.text, printed) == []


def test_rules_that_the_page_mentions_exist() -> None:
    names = {*re.findall(r"without=(\w+)", TEXT), *re.findall(r"^\| `(\w+_\w+)` \|", TEXT, re.M)}
    assert len(names) >= 6
    assert names <= MUTANTS.keys()


def test_sections_that_the_exercise_mentions_exist() -> None:
    headings = re.findall(r"^##+ (.*)$", PAGES[0].read_text(), re.MULTILINE)
    assert set(SECTIONS_OF_RULES.values()) <= set(headings)
