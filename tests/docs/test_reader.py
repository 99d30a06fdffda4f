"""The reader that runs the examples of the manual."""

from pathlib import Path

import pytest

from scripts.harness.page import blocks, missing_lines


def test_missing_line_of_output_is_found() -> None:
    printed = '{"time":"2026-12-17T18:07:50.327907394Z"}\none 1 line\ntwo\n'
    assert missing_lines('{"time":"2025-01-01T01:01:01Z"}\none … line\ntwo\n', printed) == []
    assert missing_lines("one\n…two\nthree\n", printed) == ["one", "three"]


def test_only_the_figures_of_a_sample_may_differ() -> None:
    printed = "Leader: node2\nData:     512 B of 2.1 GB\n"
    sample = "Leader: node1\nData:   1.6 kB of 2.1 GB\n"
    assert missing_lines(sample, printed, is_sample=True) == []
    assert missing_lines(sample, printed) == sample.splitlines()
    assert missing_lines("Leader: none\n", printed, is_sample=True) == ["Leader: none"]
    assert missing_lines("locks/a1\n", "leaders/b2\n", is_sample=True) == ["locks/a1"]


def test_hash_without_a_digit_counts_as_a_figure() -> None:
    assert missing_lines("| 13e088b0 | 6 |\n", "| fadecbba | 7 |\n", is_sample=True) == []


def test_only_the_memory_may_have_a_limit_that_the_sample_lacks() -> None:
    printed = "Data:    1.6 kB of 2.1 GB\nMemory:  43 MB of 4.0 GB\n"
    assert missing_lines("Data: 1 kB\nMemory: 40 MB\n", printed, is_sample=True) == ["Data: 1 kB"]


def test_first_line_of_block_names_its_terminal() -> None:
    page = "\n".join(
        (
            "```sh",
            "# terminal a, after Ctrl-C",
            "x",
            "```",
            "",
            "```sh",
            "# terminals b, c: press Ctrl-C",
            "```",
            "",
            "```sh",
            "y",
            "```",
            "```text",
            "z",
            "```",
            "",
        )
    )
    found = [(block.language, block.terminal, block.ctrl_c, block.text) for block in blocks(page)]
    assert found == [
        ("sh", "a", True, "x\n"),
        ("sh", "b", True, ""),
        ("sh", "c", True, ""),
        ("sh", "", False, "y\n"),
        ("text", "", False, "z\n"),
    ]


@pytest.mark.slow
@pytest.mark.parametrize("error", [FileNotFoundError, ProcessLookupError])
def test_process_may_exit_while_its_terminal_is_interrupted(reader, monkeypatch, error) -> None:
    reader.read("```sh\n# terminal a\nsh -c 'echo started; exec sleep 60'\n```\n")
    reader.read("```text\n# terminal a\nstarted\n```\n")
    read_text = Path.read_text

    def read_children(path: Path) -> str:
        """Imitate a child that exits after it was listed, and one that exits while it is read."""
        if children := read_text(path):
            return f"{2**22 + 1} {children}"  # Above the highest process ID
        raise error

    with monkeypatch.context() as patch:
        patch.setattr(Path, "read_text", read_children)
        reader.read("```sh\n# terminal a: press Ctrl-C\n```\n")
    reader.read("```sh\n# terminal a\necho ended\n```\n```text\n# terminal a\nended\n```\n")
