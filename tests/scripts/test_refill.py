"""Refilling changes only where the lines of prose break."""

import subprocess

import pytest

from scripts.refill import WIDTH, main, refill

WORDS = "word " * 19


@pytest.mark.parametrize(
    ("first", "later"), [("", ""), ("- ", "  "), ("10. ", "    "), ("> ", "> ")]
)
def test_paragraphs_are_filled_and_keep_their_indentation(first, later):
    filled = refill(f"{first}short\n{later}{WORDS * 3}end\n")
    lines = filled.splitlines()
    assert lines[0].startswith(f"{first}short word")
    assert all(line.startswith(later) and line[len(later)] != " " for line in lines[1:])
    assert all(WIDTH - 5 <= len(line) <= WIDTH for line in lines[:-1])
    assert refill(filled) == filled


@pytest.mark.parametrize(
    "block",
    [
        f"# {WORDS * 2}",
        f"    {WORDS * 2}",
        f"```sh\n{WORDS * 2}\n```",
        f"| a | b |\n|---|---|\n| {WORDS * 2} | c |",
        "a hard  \nbreak",
        f"<!-- `make docs` generates the rest. -->\n\n{WORDS * 2}",
    ],
)
def test_everything_else_stays_as_it_is(block):
    assert refill(f"Text.\n\n{block}\n") == f"Text.\n\n{block}\n"


@pytest.mark.parametrize(
    "whole", ["`some more code`", "[a long link](page.md)", "word - dash", "word 1. one", "word #x"]
)
def test_no_line_breaks_inside_links_or_code_or_before_a_marker(whole):
    assert whole in refill(f"{WORDS}{whole} end\n")


def test_check_fails_until_the_pages_are_refilled(tmp_path, capsys):
    (tmp_path / "page.md").write_text("one\ntwo\n")
    subprocess.run("git init -q && git add .", shell=True, cwd=tmp_path, check=True)
    assert main(tmp_path, check=True) == 1
    assert "page.md:1: paragraphs are not filled" in capsys.readouterr().out
    assert (main(tmp_path, check=False), main(tmp_path, check=True)) == (0, 0)
    assert (tmp_path / "page.md").read_text() == "one two\n"
